"""Chooses the login for a schema registry.

A password goes only to the registry that it was configured for, and never over plain HTTP to another machine.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from ..base.text_files import read_text
from ..client.security import settings_in_file
from ..proto.errors import KafkaConfigurationError
from .registry_client import RegistrySettings, is_private, parse_urls, without_login

TIMEOUT_S: Final = 30.0
_RESPONSE_BYTES_MAX: Final = 64 << 20
_LOGIN_ADVICE: Final = "use a profile with --user that names it with --registry-url, or https://USER:PASSWORD@HOST:PORT"


def with_login(
    url: str, own: str | None, login: Mapping[str, Any] | None = None, advice: str = _LOGIN_ADVICE
) -> RegistrySettings:
    """Returns the settings for the registry at `url`.

    :param own: the registry that belongs to the login
    :param login: the SDK's `SecurityArguments`; by default, those in the file of KLAMM_CLIENT_CONFIG
    :raises ValueError: a URL is not valid
    """
    urls = parse_urls(url)
    login = settings_in_file() if login is None else login
    is_own = own is not None and addresses(url) <= addresses(own)
    settings = RegistrySettings(
        url=url,
        ca_file=login.get("ssl_cafile"),
        adds_system_cas=not is_own,
        has_cluster_users=is_own,
        login_advice=advice,
        timeout_s=TIMEOUT_S,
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
    if logins := {(parts.username, parts.password or "") for parts in map(urlsplit, urls) if parts.username}:
        if len(logins) > 1:
            raise ValueError("all URLs of a registry must have the same login")
        [(user, password)] = logins
        return replace(settings, user=unquote(user), password=unquote(password), login_advice="")
    return _with_secrets(settings, login) if is_own else settings


def _with_secrets(settings: RegistrySettings, login: Mapping[str, Any]) -> RegistrySettings:
    if provider := login.get("sasl_oauth_token_provider"):
        token = provider.token() if hasattr(provider, "token") else read_text(provider, KafkaConfigurationError)
        return replace(settings, token=token.strip(), login_advice="")
    if user := login.get("sasl_plain_username"):
        return replace(settings, user=user, password=login.get("sasl_plain_password", ""), login_advice="")
    return settings


def addresses(urls: str) -> set[str]:
    """Returns the URLs between the commas in a form that can be compared."""
    return {without_login(url).lower().replace("//localhost:", "//127.0.0.1:") for url in parse_urls(urls)}
