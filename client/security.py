"""The arguments that say how a client protects its connections and who it is, with kafka-python's names."""

import os
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol, TypedDict, get_args

from ..base.text_files import read_password
from ..proto.errors import KafkaConfigurationError
from .environment import PASSWORD_FILE_KEY, argument_name, lines_by_argument

if TYPE_CHECKING:
    from ..transport.tls.certificates import Certificates

FILE_VARIABLE: Final = "KLAMM_CLIENT_CONFIG"
SecurityProtocol = Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
SaslMechanism = Literal["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", "OAUTHBEARER"]
PROTOCOLS: Final[tuple[SecurityProtocol, ...]] = get_args(SecurityProtocol)
MECHANISMS: Final[tuple[SaslMechanism, ...]] = get_args(SaslMechanism)
OAUTHBEARER: Final = "OAUTHBEARER"

_LIKE_PATHS: Final = ("ssl_cafile", "ssl_certfile", "ssl_keyfile")
_TEXTS: Final = ("ssl_password", "sasl_plain_username", "sasl_plain_password")


class TokenProvider(Protocol):
    """Gets tokens from an identity provider, as kafka-python's `AbstractTokenProvider` does."""

    def token(self) -> str:
        """Returns a signed JSON web token. It is called in a thread for each login, and may block."""


class SecurityArguments(TypedDict, total=False):
    """The arguments for TLS and logins, which all clients have."""

    security_protocol: SecurityProtocol
    """PLAINTEXT, SSL (TLS), SASL_PLAINTEXT (user and password) or SASL_SSL (both)."""
    ssl_cafile: str | Path | None
    """PEM: the certificate authorities that may sign the brokers' certificates. None: those of the system."""
    ssl_certfile: str | Path | None
    """PEM: the client's own certificate."""
    ssl_keyfile: str | Path | None
    """PEM: the private key for it. None: it is in `ssl_certfile`."""
    ssl_password: str | None
    """The password of the private key."""
    sasl_mechanism: SaslMechanism | None
    """How to log in. None: SCRAM-SHA-512."""
    sasl_plain_username: str | None
    """The user, for every mechanism except OAUTHBEARER."""
    sasl_plain_password: str | None
    """The user's password."""
    sasl_oauth_token_provider: TokenProvider | str | os.PathLike[str] | None
    """For OAUTHBEARER: an object that gets tokens, or the path of a file with the token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """The checked `SecurityArguments`, with their defaults."""

    security_protocol: str = "PLAINTEXT"
    ssl_cafile: str | None = None
    ssl_certfile: str | None = None
    ssl_keyfile: str | None = None
    ssl_password: str | None = field(default=None, repr=False)
    sasl_mechanism: str | None = None
    sasl_plain_username: str | None = None
    sasl_plain_password: str | None = field(default=None, repr=False)
    sasl_oauth_token_provider: TokenProvider | str | None = None

    @property
    def has_tls(self) -> bool:
        return self.security_protocol.endswith("SSL")

    @property
    def logs_in(self) -> bool:
        """True if brokers ask for user and password."""
        return self.security_protocol.startswith("SASL")

    def certificates(self) -> Certificates | None:
        """Returns what TLS needs, or None without TLS.

        :raises KafkaConfigurationError: a file cannot be used
        """
        if not self.has_tls:
            return None
        from ..base.real_time import wall_time
        from ..transport.tls.certificates import Certificates, TlsFiles

        own = (self.ssl_keyfile, self.ssl_certfile) if self.ssl_keyfile else (self.ssl_certfile,)
        return Certificates(
            TlsFiles(
                tuple(Path(path) for path in own if path),
                (Path(self.ssl_cafile),) if self.ssl_cafile else (),
                self.ssl_password,
            ),
            now_s=wall_time,  # TLS itself judges by the real clock
        )


SECURITY_DEFAULTS: Final[dict[str, Any]] = {declared.name: declared.default for declared in fields(Security)}


def check_security(values: dict[str, Any]) -> None:
    """Checks these arguments among all others. If none is given, they come from the file in KLAMM_CLIENT_CONFIG.

    :raises KafkaConfigurationError: names the one that is not valid
    """
    if values["sasl_mechanism"] == "PLAIN" and values["security_protocol"] in ("PLAINTEXT", "SSL"):
        values["sasl_mechanism"] = None  # aiokafka's default, which programs pass on without wanting a login
    path = os.environ.get(FILE_VARIABLE)
    if path and all(values[name] == default for name, default in SECURITY_DEFAULTS.items()):
        values.update(_read(Path(path)))
    protocol = values["security_protocol"]
    if protocol not in PROTOCOLS:
        raise KafkaConfigurationError(
            f"security_protocol: {protocol!r} is not valid; must be one of {_list(PROTOCOLS)}"
        )
    for name in _LIKE_PATHS:
        if isinstance(values[name], Path):
            values[name] = str(values[name])
    for name in (*_LIKE_PATHS, *_TEXTS):
        if values[name] is not None and (not isinstance(values[name], str) or not values[name]):
            raise KafkaConfigurationError(f"{name}: must be a string that is not empty, or None")  # may be a password
    used = next((name for name in values if name.startswith("ssl_") and values[name] is not None), None)
    if used is not None and not protocol.endswith("SSL"):
        raise KafkaConfigurationError(f"{used} requires security_protocol='SSL' or 'SASL_SSL'")
    if values["ssl_keyfile"] is not None and values["ssl_certfile"] is None:
        raise KafkaConfigurationError("ssl_keyfile requires ssl_certfile")
    _check_sasl(values, has_sasl=protocol.startswith("SASL"))


def settings_in_file() -> dict[str, str]:
    """Returns what the file in KLAMM_CLIENT_CONFIG says. Empty if there is none.

    :raises KafkaConfigurationError: the file cannot be read, or has something else
    """
    path = os.environ.get(FILE_VARIABLE)
    return _read(Path(path)) if path else {}


def _read(path: Path) -> dict[str, str]:
    """Reads `key=value` lines. They may have the names that kcat and confluent-kafka use.

    `sasl.password.file` names a file whose first line is the password, such as a secret that Kubernetes has mounted.

    :raises KafkaConfigurationError: the file cannot be read, or has something else
    """
    try:
        lines = lines_by_argument(path)
    except OSError as error:
        raise KafkaConfigurationError(f"{FILE_VARIABLE}={path}: cannot be read: {error}") from None
    arguments: dict[str, str] = {}
    for name, (number, key, value) in lines.items():
        if name in ("bootstrap_servers", "registry_url"):  # for Kafka clients, and for the klamm command
            continue
        if argument_name(key) == PASSWORD_FILE_KEY:
            value = _password_in(path.parent / value) if value else None
        if value is None or name not in SECURITY_DEFAULTS:
            names = ", ".join(SECURITY_DEFAULTS)
            raise KafkaConfigurationError(f"{path}: line {number} must have the form key=value, with one of {names}")
        arguments[name] = value
    return arguments


def _password_in(path: Path) -> str:
    try:
        return read_password(path, KafkaConfigurationError)
    except (OSError, KafkaConfigurationError) as error:
        raise KafkaConfigurationError(f"sasl.password.file: {error}") from None


def _check_sasl(values: dict[str, Any], *, has_sasl: bool) -> None:
    names = ("sasl_mechanism", "sasl_plain_username", "sasl_plain_password", "sasl_oauth_token_provider")
    if not has_sasl:
        used = next((name for name in names if values[name] is not None), None)
        if used is not None:
            raise KafkaConfigurationError(f"{used} requires security_protocol='SASL_SSL' or 'SASL_PLAINTEXT'")
        return
    values["sasl_mechanism"] = values["sasl_mechanism"] or MECHANISMS[0]
    if values["sasl_mechanism"] not in MECHANISMS:
        raise KafkaConfigurationError(
            f"sasl_mechanism: {values['sasl_mechanism']!r} is not valid; must be one of {_list(MECHANISMS)}"
        )
    has_token = values["sasl_mechanism"] == OAUTHBEARER
    for name in names[1:]:
        if (values[name] is None) == (has_token == (name == "sasl_oauth_token_provider")):
            verb = "requires" if values[name] is None else "does not use"
            raise KafkaConfigurationError(f"sasl_mechanism={values['sasl_mechanism']!r} {verb} {name}")
    provider = values["sasl_oauth_token_provider"]
    if has_token and not isinstance(provider, str | os.PathLike) and not callable(getattr(provider, "token", None)):
        raise KafkaConfigurationError(
            "sasl_oauth_token_provider: must be an object with the method token(), or the path of a file with the token"
        )


def _list(names: tuple[str, ...]) -> str:
    return ", ".join(map(repr, names))
