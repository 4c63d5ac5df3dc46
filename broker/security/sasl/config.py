"""The settings for logins by SASL, under Kafka's names."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from ....cluster.config_key import parse_bool, parse_int
from ....cluster.security.scram_credential import ScramMechanism
from ....node.security.jaas import parse_modules, plain_users
from ....node.settings.jaas_keys import JAAS_CONFIG, parse_jaas
from ....node.settings.node_config import ConfigValues
from ....node.settings.setting import build, derived_from, key_of, section, setting, view
from ....proto.errors import KafkaConfigurationError
from .web_token import ClaimRules

PLAIN: Final = "PLAIN"
OAUTHBEARER: Final = "OAUTHBEARER"
MECHANISMS: Final = (PLAIN, *(mechanism.sasl_name for mechanism in ScramMechanism), OAUTHBEARER)
"""The names by which clients ask for mechanisms."""

_OWN_HANDLER: Final = re.compile(
    r"org\.apache\.kafka\.common\.security\.(oauthbearer\.(secured\.)?OAuthBearerValidatorCallbackHandler"
    r"|oauthbearer\.internals\.unsecured\.OAuthBearerUnsecuredValidatorCallbackHandler"
    r"|plain\.internals\.PlainServerCallbackHandler|scram\.internals\.ScramServerCallbackHandler)"
)
_READABLE: Final = {PLAIN: "passwords", OAUTHBEARER: "tokens"}
"""What these mechanisms send as it is."""


def _parse_mechanisms(text: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(name.strip() for name in text.split(",") if name.strip()))


def _parse_handler(text: str) -> str:
    if text and not _OWN_HANDLER.fullmatch(text):
        raise ValueError("Klamm runs no code that settings name; remove it, and see docs/security/index.md")
    return text


def _parse_url(text: str) -> str:
    """Checks that a URL has the scheme https, http or file.

    Kafka also takes a file, but that is never read here (CVE-2025-27817).
    """
    if not text.startswith("file:") and not re.fullmatch(r"https?://[^\s/@]+(/\S*)?", text):
        raise ValueError("must begin with https:// or http://, and have no user or password")
    return text


@dataclass(frozen=True, slots=True)
class OAuthConfig:
    """Whose tokens a listener accepts. These settings can also be given for the mechanism OAUTHBEARER alone."""

    key_set_url: str | None = setting(
        "sasl.oauthbearer.jwks.endpoint.url",
        None,
        _parse_url,
        "For OAUTHBEARER: where the identity provider publishes its keys (JWKS). With http, the log has a warning.",
    )
    refresh_ms: int = setting(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        3_600_000,
        parse_int(minimum=1000),
        "How often the broker reads these keys again. It also does when a token names a new one.",
    )
    rules: ClaimRules = section(ClaimRules)


@dataclass(frozen=True, slots=True)
class MechanismConfig:
    """The settings that can be given for any single mechanism."""

    lifetime_ms: int = setting(
        "connections.max.reauth.ms",
        0,
        parse_int(minimum=-1),
        "How long a login is valid. Clients log in again on the same connection before it expires. With 0 or -1, there "
        "is no limit.",
        convert=lambda lifetime_ms: max(lifetime_ms, 0),
    )
    jaas: str | None = setting(
        JAAS_CONFIG,
        None,
        parse_jaas,
        "Kafka's login module for the mechanism. If that for PLAIN has "
        "[users](../security/index.md#users-in-jaas), only "
        "they can log in by PLAIN.",
        is_sensitive=True,
    )
    handler: str | None = setting(
        "sasl.server.callback.handler.class",
        None,
        _parse_handler,
        "Kafka's own class for checking tokens or passwords. Klamm does what that does, and refuses any other.",
    )


@dataclass(frozen=True, slots=True)
class SaslConfig:
    """What a listener with SASL asks of its clients."""

    mechanisms: tuple[str, ...] = setting(
        "sasl.enabled.mechanisms",
        ("SCRAM-SHA-512",),
        _parse_mechanisms,
        f"How clients may log in: {', '.join(MECHANISMS)}. PLAIN checks the users of SCRAM, or those in JAAS.",
    )
    request_bytes_max: int = setting(
        "sasl.server.max.receive.size",
        524_288,
        parse_int(minimum=1024, maximum=16 * 1024 * 1024),
        "The largest request that a client may send before it has logged in.",
    )
    failure_delay_ms: int = setting(
        "connection.failed.authentication.delay.ms",
        100,
        parse_int(minimum=0, maximum=10_000),
        "How long the broker delays its response to a failed login, to slow down password guessing.",
    )
    lifetimes_ms: Mapping[str, int] = derived_from(MechanismConfig, default_factory=dict)  # by mechanism; 0: no limit
    allows_plain_without_tls: bool = setting(
        "sasl.plain.without.tls.enable",
        False,
        parse_bool,
        "Whether a listener without TLS may have logins that everybody on the network can read and use: PLAIN and "
        "OAUTHBEARER, and at GRPC also SCRAM, because each call there has a token. If it is not set, listeners for "
        "Kafka clients allow them with a warning, and GRPC does not.",
    )
    oauth: OAuthConfig | None = derived_from(OAuthConfig, default_factory=lambda: None)  # None: without OAUTHBEARER
    users: Mapping[str, str] = field(default_factory=dict, repr=False)  # the passwords in JAAS, by user

    @property
    def readable(self) -> str:
        """What clients send as it is, such as "passwords"; empty with SCRAM alone."""
        return " and ".join(_READABLE[name] for name in self.mechanisms if name in _READABLE)


ENABLED_MECHANISMS: Final = key_of(SaslConfig, "mechanisms")


def sasl_config(
    values: ConfigValues,
    of_mechanisms: Mapping[str, ConfigValues],
    closed: list[str],
    *,
    has_tls: bool,
    is_for_kafka: bool,
) -> SaslConfig:
    """Returns the settings of one listener. `of_mechanisms` has those for single mechanisms, by their names.

    A mechanism that cannot work is left out, and gets a line in `closed`. Without any, nobody can log in.

    :raises KafkaConfigurationError: passwords would be sent in plain text
    """
    given = view(SaslConfig, values)
    reasons = {name: _why_closed(name, of_mechanisms.get(name, values)) for name in given.mechanisms}
    mechanisms = tuple(name for name, reason in reasons.items() if reason is None)
    closed += (f"refuses logins by {name}: {reason}" for name, reason in reasons.items() if reason is not None)
    if not mechanisms:
        closed.append(f"refuses all clients: {ENABLED_MECHANISMS.name} has no mechanism that works")
    readable = next((name for name in mechanisms if name in _READABLE), None)
    is_only_warned = is_for_kafka and not values.is_given(key_of(SaslConfig, "allows_plain_without_tls"))
    if readable is not None and not (has_tls or given.allows_plain_without_tls or is_only_warned):
        raise KafkaConfigurationError(
            f"{readable} would send {_READABLE[readable]} over the network as they are; use SASL_SSL in "
            f"listener.security.protocol.map, or remove {readable} from {ENABLED_MECHANISMS.name}. To allow it all the "
            "same, set sasl.plain.without.tls.enable=true"
        )
    return build(
        SaslConfig,
        values,
        mechanisms=mechanisms,
        lifetimes_ms={name: view(MechanismConfig, of_mechanisms.get(name, values)).lifetime_ms for name in mechanisms},
        oauth=build(OAuthConfig, of_mechanisms.get(OAUTHBEARER, values)) if OAUTHBEARER in mechanisms else None,
        users=plain_users(parse_modules(view(MechanismConfig, of_mechanisms.get(PLAIN, values)).jaas or "")),
    )


def _why_closed(mechanism: str, values: ConfigValues) -> str | None:
    if mechanism != OAUTHBEARER:
        return None if mechanism in MECHANISMS else f"Klamm has only {', '.join(MECHANISMS)}"
    config = build(OAuthConfig, values)
    if "Unsecured" in (view(MechanismConfig, values).handler or ""):
        return f"unsigned tokens are not supported; remove {key_of(MechanismConfig, 'handler').name}"
    if not (config.key_set_url or "").startswith("http"):  # without it, Kafka accepts tokens that nobody has signed
        return f"set {key_of(OAuthConfig, 'key_set_url').name} to the https:// address of an identity provider's keys"
    if missing := config.rules.missing_settings:  # as in Apache Kafka since 4.4
        return f"set {' and '.join(missing)}"
    return None
