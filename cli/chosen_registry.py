"""Chooses the schema registry that a command talks to, and the login to use.

--registry-url takes precedence. Otherwise it is the registry of the chosen cluster (`chosen_cluster.py`), or the one in
KLAMM_REGISTRY_URL; if these differ, the command is refused. A password goes only to the registry that it was configured
for, and never over plain HTTP to another machine.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final
from urllib.parse import unquote, urlsplit

import typer

from ..client.security import FILE_VARIABLE, settings_in_file
from ..deploy.machine.errors import DeployError
from ..deploy.machine.standing_cluster import StandingCluster, exists
from ..schemas.registry_client import (
    RegistryClient,
    RegistryError,
    RegistrySettings,
    is_private,
    parse_urls,
    printable,
    without_login,
)
from ..schemas.schema import InvalidSchemaError
from ..schemas.subjects import suggestion
from .chosen_cluster import remote_servers, share_a_broker
from .folder import FOLDER, bootstrap_servers_here
from .profile_files import registry_url_in
from .terminal.output import GIVEN_SERVERS, PROFILE, SERVERS_VARIABLE, client_errors, fail, say

REGISTRY_VARIABLE: Final = "KLAMM_REGISTRY_URL"
_SUBJECT_NOT_FOUND: Final = 40401
_TIMEOUT_S: Final = 30.0
_RESPONSE_BYTES_MAX: Final = 64 << 20
_LOGIN_ADVICE: Final = "use a profile with --user that names it with --registry-url, or https://USER:PASSWORD@HOST:PORT"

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
    """Like `client_errors`, also for the errors of registries and schemas."""
    with client_errors():
        try:
            yield
        except (RegistryError, InvalidSchemaError) as error:
            fail(printable(str(error)))


@contextmanager
def subject_errors(client: RegistryClient, subject: str | None) -> Iterator[None]:
    """If the subject is not found, the error also names the one that was probably meant."""
    try:
        yield
    except RegistryError as error:
        if error.code == _SUBJECT_NOT_FOUND and subject and (question := suggestion(client, subject)):
            raise RegistryError(f"{error} {question}", error.status, error.code) from None
        raise


def note_similar_subject(client: RegistryClient, subject: str | None) -> None:
    """Points out a similar subject. Some commands accept a new subject, so a typo would go unnoticed."""
    if subject and (question := suggestion(client, subject)):
        say(printable(f"Note: {subject} has no versions. {question}"), sys.stderr)


def required_registry(context: typer.Context, url: str | None) -> RegistryClient:
    """Like `known_registry`. :raises DeployError: also if none is known"""
    if (client := known_registry(context, url)) is None:
        raise DeployError(
            "no schema registry is known; start one with `klamm up --registry`, or name one with --registry-url, in "
            f"{REGISTRY_VARIABLE} or in the profile"
        )
    return client


def known_registry(context: typer.Context, url: str | None, timeout_s: float = _TIMEOUT_S) -> RegistryClient | None:
    """Returns a client for the registry that is meant, or None if nothing names one. It does not connect yet.

    :param url: the value of --registry-url
    :raises DeployError: different ones are named, or a URL or a file for TLS cannot be used
    """
    try:
        servers = context.meta.get(GIVEN_SERVERS)
        if callable(context.obj):
            settings = registry_settings(url, servers, context.meta.get(PROFILE))
        else:  # as in `servers_of`, this caller of the app knows no profiles and no folder
            settings = _with_login(url, None) if (url := url or _variable(servers)) else None
        return None if settings is None else RegistryClient(replace(settings, timeout_s=timeout_s))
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
        settings = _with_login(url, None)
        if (user or token) and all(map(is_private, parse_urls(url))):
            settings = replace(settings, user=user, password=password, token=token, login_advice="")
        ca_file = properties.get("schema.registry.ssl.truststore.location", settings.ca_file)
        return RegistryClient(replace(settings, ca_file=ca_file))
    except (ValueError, OSError) as error:
        raise DeployError(f"the source's registry cannot be used: {error}") from None


def registry_settings(url: str | None, servers: str | None, profile: str | None) -> RegistrySettings | None:
    """Takes the values of --registry-url, --bootstrap-servers and --profile. :raises ValueError: a URL is not valid"""
    if url is not None and profile is None:
        with suppress(DeployError):  # the URL is clear, even if the cluster is not
            return _with_login(url, _registry_of_cluster(servers, None))
        return _with_login(url, None)
    own = _registry_of_cluster(servers, profile)
    variable = None if profile is not None else _variable(servers)
    if own and variable and not _addresses(own) & _addresses(variable):
        raise DeployError(
            f"nothing was done, because it is not clear which registry you mean: the cluster has {_shown(own)}, and "
            f"{REGISTRY_VARIABLE} names {_shown(variable)}. Choose with --registry-url or --profile"
        )
    chosen = url or own or variable
    return None if chosen is None else _with_login(chosen, own)


def _registry_of_cluster(servers: str | None, profile: str | None) -> str | None:
    """Returns the registry of the chosen cluster, and selects the file with its login."""
    if remote_servers(servers, profile) is None and exists(FOLDER):
        bootstrap_servers_here()
        return ",".join(StandingCluster.load(FOLDER).layout.registry_urls) or None
    path = os.environ.get(FILE_VARIABLE)
    return registry_url_in(Path(path)) if path else None


def _variable(servers: str | None) -> str | None:
    """Returns KLAMM_REGISTRY_URL. It belongs with KLAMM_BOOTSTRAP_SERVERS, so it is ignored for another cluster."""
    beside = os.environ.get(SERVERS_VARIABLE)
    if servers is not None and beside and not share_a_broker(servers, beside):
        return None
    return os.environ.get(REGISTRY_VARIABLE) or None


def _addresses(urls: str) -> set[str]:
    return {without_login(url).lower().replace("//localhost:", "//127.0.0.1:") for url in parse_urls(urls)}


def _shown(urls: str) -> str:
    return ",".join(map(without_login, parse_urls(urls)))


def _with_login(url: str, own: str | None) -> RegistrySettings:
    """`own` is the registry that belongs to the login of this process."""
    urls, login = parse_urls(url), settings_in_file()
    is_own = own is not None and _addresses(url) <= _addresses(own)
    settings = RegistrySettings(
        url=url,
        ca_file=login.get("ssl_cafile"),
        adds_system_cas=not is_own,
        has_cluster_users=is_own,
        login_advice=_LOGIN_ADVICE,
        timeout_s=_TIMEOUT_S,
        response_bytes_max=_RESPONSE_BYTES_MAX,
    )
    if is_own:
        settings = replace(
            settings,
            certificate_file=login.get("ssl_certfile"),
            key_file=login.get("ssl_keyfile"),
            key_password=login.get("ssl_password"),
        )
    if not all(map(is_private, urls)):
        return replace(settings, login_advice="a password is never sent over plain HTTP to another machine; use https")
    if logins := {(each.username, each.password or "") for each in map(urlsplit, urls) if each.username}:
        if len(logins) > 1:
            raise ValueError("all URLs of a registry must have the same login")
        [(user, password)] = logins
        return replace(settings, user=unquote(user), password=unquote(password), login_advice="")
    return _with_secrets(settings, login) if is_own else settings


def _with_secrets(settings: RegistrySettings, login: dict[str, str]) -> RegistrySettings:
    if token_file := login.get("sasl_oauth_token_provider"):
        return replace(settings, token=Path(token_file).read_text(encoding="utf-8").strip(), login_advice="")
    if user := login.get("sasl_plain_username"):
        return replace(settings, user=user, password=login.get("sasl_plain_password", ""), login_advice="")
    return settings
