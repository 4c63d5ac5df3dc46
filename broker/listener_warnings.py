"""Warnings for the log and the status about listeners that work, but are less secure than an operator may expect."""

import ssl
from collections.abc import Iterator, Mapping, Sequence

from ..node.settings.kafka_names import PROTOCOL_MAP
from ..node.settings.tls_keys import CLIENT_AUTH
from .listeners import DEFAULT_LISTENERS, LISTENER_PREFIX, ListenerConfig, ListenerSecurity


def listener_remarks(listeners: Sequence[ListenerConfig], properties: Mapping[str, str]) -> tuple[str, ...]:
    """Returns the lines for a broker's log. `properties` are the lines of its file."""
    return (
        *_forgotten_ports(listeners, properties.get(PROTOCOL_MAP, "")),
        *_unused_client_auth(listeners, properties),
        *(f"{listener.name} {remark}" for listener in listeners for remark in _of_protocols(listener.security)),
    )


def open_to_clients(listeners: Sequence[ListenerConfig], *, has_authorizer: bool) -> str | None:
    """Returns the note in the status if other machines reach a listener without a login.

    It is the same on all brokers.
    """
    names = sorted(
        listener.name
        for listener in listeners
        if not (requires_login(listener.security) or listener.listen.is_loopback)
    )
    if not names:
        return None
    permissions = (
        "has the permissions of User:ANONYMOUS" if has_authorizer else "can read, change and delete everything"
    )
    return f"Open to the network: whoever reaches {' or '.join(names)} needs no login, and {permissions}. " + (
        "See docs/security/index.md."
    )


def _forgotten_ports(listeners: Sequence[ListenerConfig], protocols: str) -> Iterator[str]:
    """Yields a warning for each listener with a default name that was left open although others require a login."""
    named = {part.partition(":")[0].strip() for part in protocols.split(",")}
    protected = [listener.name for listener in listeners if requires_login(listener.security)]
    for listener in listeners if protected else ():
        if listener.name in DEFAULT_LISTENERS and listener.name not in named and not listener.listen.is_loopback:
            yield (
                f"clients must log in at {', '.join(protected)}, but whoever reaches "
                f"{listener.name}://{listener.listen} need not; add {listener.name}:SASL_SSL to {PROTOCOL_MAP}, "
                f"or {listener.name}:PLAINTEXT if it is meant to be open"
            )


def requires_login(security: ListenerSecurity) -> bool:
    """Returns True if a client must show a password, a token or a certificate."""
    return security.sasl is not None or (security.tls is not None and security.tls.client_auth is ssl.CERT_REQUIRED)


def _unused_client_auth(listeners: Sequence[ListenerConfig], properties: Mapping[str, str]) -> Iterator[str]:
    """Yields a warning for each SASL listener to which the general ssl.client.auth does not apply.

    Apache Kafka warns of this, too: people believe that clients need a password and a certificate.
    """
    for listener in listeners if properties.get(CLIENT_AUTH.name, "none").lower() != "none" else ():
        own = f"{LISTENER_PREFIX}{listener.name.lower()}.{CLIENT_AUTH.name}"
        if listener.security.sasl is not None and listener.security.tls is not None and own not in properties:
            yield (
                f"{CLIENT_AUTH.name} does not count for {listener.name}, where clients log in by SASL; to ask for "
                f"certificates there as well, set {own}"
            )


def _of_protocols(security: ListenerSecurity) -> Iterator[str]:
    if security.tls is not None:
        yield from (f"differs from {remark}" for remark in security.tls.remarks)
    sasl = security.sasl
    if sasl is None:
        return
    if security.tls is None and sasl.readable and not sasl.allows_plain_without_tls:
        yield f"has no TLS, so everybody on the network can read the {sasl.readable} of its clients; use SASL_SSL"
    if sasl.oauth is not None:
        if (sasl.oauth.key_set_url or "").startswith("http:"):
            yield "reads the keys of tokens without TLS, so whoever can answer in the provider's place can log in"
        for claim in sasl.oauth.rules.unchecked:
            yield f"accepts tokens with any {claim}; set sasl.oauthbearer.expected.{claim}"
