"""Chooses the schema registry that a command talks to, and the login to use.

--registry-url takes precedence. Otherwise it is the registry of the chosen cluster (`chosen_cluster.py`), or the one in
KLAMM_REGISTRY_URL; if these differ, the command is refused. `schemas/registry_login.py` chooses the login.
"""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

import typer

from ..base.escaping import error_lines
from ..client.environment import REGISTRY_VARIABLE, registry_in_variable, registry_url_in
from ..client.security import FILE_VARIABLE
from ..deploy.machine.errors import DeployError
from ..proto.errors import KafkaConfigurationError
from ..schemas.registry_client import (
    RegistryClient,
    RegistryError,
    RegistrySettings,
    is_private,
    parse_urls,
    without_login,
)
from ..schemas.registry_login import TIMEOUT_S, addresses, with_login
from ..schemas.schema import InvalidSchemaError
from ..schemas.subjects import suggestion
from .chosen_cluster import chosen_cluster, use_running_cluster
from .terminal.output import GIVEN_SERVERS, PROFILE, client_errors, fail, say

_SUBJECT_NOT_FOUND: Final = 40401

RegistryUrl = Annotated[
    str | None,
    typer.Option(
        "--registry-url",
        metavar="URL,...",
        help=f"The schema registry. Default: that of the profile, of the cluster in .klamm, or in {REGISTRY_VARIABLE}.",
    ),
]


@contextmanager
def registry_errors() -> Iterator[None]:
    """Turns errors into one line and an exit code, like `client_errors`, including those of registries and schemas."""
    with client_errors():
        try:
            yield
        except (RegistryError, InvalidSchemaError) as error:
            fail(error_lines(error))


@contextmanager
def subject_errors(client: RegistryClient, subject: str | None) -> Iterator[None]:
    """Adds the subject that was probably meant to the error for an unknown subject."""
    try:
        yield
    except RegistryError as error:
        if error.code == _SUBJECT_NOT_FOUND and subject and (question := suggestion(client, subject)):
            raise RegistryError(f"{error} {question}", error.status, error.code) from None
        raise


def note_similar_subject(client: RegistryClient, subject: str | None) -> None:
    """Points out a similar subject. Some commands accept a new subject, so a typo would go unnoticed."""
    if subject and (question := suggestion(client, subject)):
        say(f"Note: {subject} has no versions. {question}", sys.stderr)


def required_registry(context: typer.Context, url: str | None) -> RegistryClient:
    """Returns the client of `known_registry`, for a command that cannot work without a registry.

    :raises DeployError: also if none is known
    """
    if (client := known_registry(context, url)) is None:
        raise DeployError(
            "no schema registry is known; start one with `klamm up --registry`, or name one with --registry-url, in "
            f"{REGISTRY_VARIABLE} or in the profile"
        )
    return client


def known_registry(context: typer.Context, url: str | None, timeout_s: float = TIMEOUT_S) -> RegistryClient | None:
    """Returns a client for the registry that is meant, or None if nothing names one. It does not connect yet.

    :param url: the value of --registry-url
    :raises DeployError: different ones are named, or a URL or a file for TLS cannot be used
    """
    try:
        servers = context.meta.get(GIVEN_SERVERS)
        if callable(context.obj):
            settings = registry_settings(url, servers, context.meta.get(PROFILE))
        else:  # as in `servers_of`, this caller of the app knows no profiles and no folder
            settings = with_login(url, None) if (url := url or registry_in_variable(servers)) else None
        return None if settings is None else RegistryClient(replace(settings, timeout_s=timeout_s))
    except KafkaConfigurationError:
        raise
    except ValueError as error:
        raise DeployError(str(error)) from None
    except OSError as error:
        raise DeployError(f"a file for the registry's TLS or login cannot be used: {error}") from None


def source_registry(url: str, properties: Mapping[str, str]) -> RegistryClient:
    """Returns a client for the registry that a migration reads. It never gets the login of the chosen cluster.

    :param properties: those of Confluent's Java serializers, for a login and a trust store in PEM
    :raises DeployError: the URL or the trust store cannot be used
    """
    user, _, password = properties.get("basic.auth.user.info", "").partition(":")
    token = properties.get("bearer.auth.token", "")
    try:
        settings = with_login(url, None)
        if (user or token) and all(map(is_private, parse_urls(url))):
            settings = replace(settings, user=user, password=password, token=token, login_advice="")
        ca_file = properties.get("schema.registry.ssl.truststore.location", settings.ca_file)
        return RegistryClient(replace(settings, ca_file=ca_file))
    except (ValueError, OSError) as error:
        raise DeployError(f"the source's registry cannot be used: {error}") from None


def registry_settings(url: str | None, servers: str | None, profile: str | None) -> RegistrySettings | None:
    """Takes the values of --registry-url, --bootstrap-servers and --profile.

    :raises ValueError: a URL is not valid
    """
    if url is not None and profile is None:
        with suppress(DeployError):  # the URL is clear, even if the cluster is not
            return with_login(url, _registry_of_cluster(servers, None))
        return with_login(url, None)
    own = _registry_of_cluster(servers, profile)
    variable = None if profile is not None else registry_in_variable(servers)
    if own and variable and not addresses(own) & addresses(variable):
        raise DeployError(
            f"nothing was done, because it is not clear which registry you mean: the cluster has {_shown(own)}, and "
            f"{REGISTRY_VARIABLE} names {_shown(variable)}. Choose with --registry-url or --profile"
        )
    chosen = url or own or variable
    return None if chosen is None else with_login(chosen, own)


def _registry_of_cluster(servers: str | None, profile: str | None) -> str | None:
    """Returns the registry of the chosen cluster, and selects the file with its login."""
    chosen = chosen_cluster(servers, profile)
    if isinstance(chosen, Path):
        return ",".join(use_running_cluster(chosen).registry_urls) or None
    path = os.environ.get(FILE_VARIABLE)
    return registry_url_in(Path(path)) if path else None


def _shown(urls: str) -> str:
    return ",".join(map(without_login, parse_urls(urls)))
