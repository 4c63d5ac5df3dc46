"""The settings for logins by SASL, under Kafka's names."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from ....cluster.settings.node_config import ConfigValues, NodeConfigKey, parse_bool, parse_int, parse_text
from ....proto.errors import KafkaConfigurationError
from .config import OAuthConfig, SaslConfig
from .mechanisms import MECHANISMS, OAUTHBEARER, PLAIN
from .web_token import ClaimRules

_LOGIN_MODULE: Final = re.compile(r"\s*([\w.$]+)\s+(?:required|requisite|sufficient|optional)\b(.*);\s*", re.DOTALL)
_KNOWN_MODULES: Final = (
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
)
_READABLE: Final = {PLAIN: "passwords", OAUTHBEARER: "tokens"}
"""What these mechanisms send as it is."""


def _parse_mechanisms(text: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(name.strip() for name in text.split(",") if name.strip()))
    if "GSSAPI" in names:
        raise ValueError("GSSAPI (Kerberos) is not supported; let clients log in by SCRAM-SHA-512")
    unknown = [name for name in names if name not in MECHANISMS]
    if unknown or not names:
        raise ValueError(f"must be a list of {', '.join(MECHANISMS)}")
    return names


def _parse_jaas(text: str) -> str:
    """Reads the text, and never loads the class that it names (CVE-2023-25194)."""
    found = _LOGIN_MODULE.fullmatch(text)
    if found is None or found[1] not in _KNOWN_MODULES:
        raise ValueError(f"must be `{_KNOWN_MODULES[1]} required;`, or be left out")
    if re.search(r"\buser_\S+\s*=", found[2]):
        raise ValueError(
            "has users; Klamm keeps them in the metadata of the cluster, where PLAIN finds them, too: create them with "
            "`kafka-configs --alter --entity-type users`, and remove this setting"
        )
    return text


def _parse_url(text: str) -> str:
    """Only https: a file or an inner service must not be read in this way (CVE-2025-27817)."""
    if not re.fullmatch(r"https://[^\s/@]+(/\S*)?", text):
        raise ValueError("must begin with https://, and have no user or password")
    return text


def _parse_audiences(text: str) -> tuple[str, ...]:
    """An empty list would stand for all of them: tokens for every other program would be good here."""
    audiences = tuple(part.strip() for part in text.split(",") if part.strip())
    if not audiences:
        raise ValueError("must name an audience; to accept tokens for any, remove this setting")
    return audiences


ENABLED_MECHANISMS: NodeConfigKey[tuple[str, ...]] = NodeConfigKey(
    "sasl.enabled.mechanisms",
    _parse_mechanisms,
    ("SCRAM-SHA-512",),
    f"How clients may log in: {', '.join(MECHANISMS)}. PLAIN and SCRAM check the same users.",
)
REQUEST_BYTES_MAX = NodeConfigKey(
    "sasl.server.max.receive.size",
    parse_int(minimum=1024, maximum=16 * 1024 * 1024),
    524_288,
    "The largest request that a client may send before it has logged in.",
)
FAILURE_DELAY_MS = NodeConfigKey(
    "connection.failed.authentication.delay.ms",
    parse_int(minimum=0, maximum=10_000),
    100,
    "How long a client waits for the answer that its login has failed, so that guessing passwords takes long.",
)
LIFETIME_MS = NodeConfigKey(
    "connections.max.reauth.ms",
    parse_int(minimum=0),
    0,
    "How long a login is valid. Clients log in again on the same connection before. With 0, there is no limit.",
)
JAAS: NodeConfigKey[str | None] = NodeConfigKey(
    "sasl.jaas.config",
    _parse_jaas,
    None,
    "Accepted without effect if it names the login module of a mechanism and no users, as files of Apache Kafka do.",
    is_sensitive=True,
)
PLAIN_WITHOUT_TLS = NodeConfigKey(
    "sasl.plain.without.tls.enable",
    parse_bool,
    False,
    "Whether clients may log in by PLAIN and OAUTHBEARER on a listener without TLS. Everybody on the network can then "
    "read their passwords and tokens.",
)
KEY_SET_URL: NodeConfigKey[str | None] = NodeConfigKey(
    "sasl.oauthbearer.jwks.endpoint.url",
    _parse_url,
    None,
    "For OAUTHBEARER: where the identity provider publishes its keys (JWKS). The address must begin with https.",
)
KEY_SET_REFRESH_MS = NodeConfigKey(
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    parse_int(minimum=1000),
    3_600_000,
    "How often the broker reads these keys again. It also does when a token names a new one.",
)
ISSUER: NodeConfigKey[str | None] = NodeConfigKey(
    "sasl.oauthbearer.expected.issuer", parse_text, None, "The issuer (`iss`) that tokens must name."
)
AUDIENCES: NodeConfigKey[tuple[str, ...]] = NodeConfigKey(
    "sasl.oauthbearer.expected.audience",
    _parse_audiences,
    (),
    "The audiences (`aud`) of which tokens must name one, as a comma-separated list.",
)
CLOCK_SKEW_S = NodeConfigKey(
    "sasl.oauthbearer.clock.skew.seconds",
    parse_int(minimum=0, maximum=3600),
    30,
    "How far the clocks of the broker and of the identity provider may be apart.",
)
SUBJECT_CLAIM = NodeConfigKey(
    "sasl.oauthbearer.sub.claim.name", parse_text, "sub", "The claim of a token that names the user."
)
OAUTH_KEYS: Final = (KEY_SET_URL, KEY_SET_REFRESH_MS, ISSUER, AUDIENCES, CLOCK_SKEW_S, SUBJECT_CLAIM)
SASL_KEYS: Final = (
    ENABLED_MECHANISMS,
    REQUEST_BYTES_MAX,
    FAILURE_DELAY_MS,
    LIFETIME_MS,
    JAAS,
    PLAIN_WITHOUT_TLS,
    *OAUTH_KEYS,
)
KEYS_OF_MECHANISMS: Final = (LIFETIME_MS, JAAS, *OAUTH_KEYS)
"""These can be set for one mechanism alone."""


def sasl_config(values: ConfigValues, of_mechanisms: Mapping[str, ConfigValues], *, has_tls: bool) -> SaslConfig:
    """The settings of one listener. `of_mechanisms` has those for single mechanisms, by their names.

    :raises KafkaConfigurationError: passwords would be sent in plain text
    """
    mechanisms = values[ENABLED_MECHANISMS]
    readable = next((name for name in mechanisms if name in _READABLE), None)
    if readable is not None and not (has_tls or values[PLAIN_WITHOUT_TLS]):
        raise KafkaConfigurationError(
            f"{readable} would send {_READABLE[readable]} over the network as they are; use SASL_SSL in "
            f"listener.security.protocol.map, or remove {readable} from {ENABLED_MECHANISMS.name}. To allow it all the "
            f"same, set {PLAIN_WITHOUT_TLS.name}=true"
        )
    return SaslConfig(
        mechanisms=mechanisms,
        request_bytes_max=values[REQUEST_BYTES_MAX],
        failure_delay_ms=values[FAILURE_DELAY_MS],
        lifetimes_ms={name: of_mechanisms.get(name, values)[LIFETIME_MS] for name in mechanisms},
        oauth=_oauth(of_mechanisms.get(OAUTHBEARER, values)) if OAUTHBEARER in mechanisms else None,
    )


def _oauth(values: ConfigValues) -> OAuthConfig:
    url = values[KEY_SET_URL]
    if url is None:  # without it, Apache Kafka would accept tokens that nobody has signed
        raise KafkaConfigurationError(f"OAUTHBEARER requires {KEY_SET_URL.name}. {KEY_SET_URL.documentation}")
    rules = ClaimRules(values[ISSUER], values[AUDIENCES], values[CLOCK_SKEW_S], values[SUBJECT_CLAIM])
    return OAuthConfig(url, values[KEY_SET_REFRESH_MS], rules)
