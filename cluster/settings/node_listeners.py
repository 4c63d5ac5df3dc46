"""Finds the settings that protect the traffic between nodes in a file of Apache Kafka.

Kafka's brokers call each other through one of the listeners for clients, and controllers have one of their own. Klamm's
nodes speak gRPC at other ports, and protect those with the settings of these two listeners. Here the settings are
copied to where both roles find them: `node.listener.broker.*` and `node.listener.controller.*`, by the role that is
called. `node_protection_keys.py` reads them.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import Final

from ...proto.errors import KafkaConfigurationError
from ...transport.node_identity import NodeRole
from ..security.acls import ANONYMOUS
from ..security.authorization import listed_users
from ..security.jaas import LoginModule, modules_text, parse_modules, plain_module, plain_users
from .jaas_keys import JAAS_CONFIG
from .node_network_keys import KEY_STORE, SOCKET_DIR
from .node_protection_keys import COPIED_KEYS, ENDPOINT_IDENTIFICATION, PROTOCOL, prefix_of
from .tls_keys import CLIENT_AUTH

MECHANISM_KEYS: Final = {
    NodeRole.BROKER: "sasl.mechanism.inter.broker.protocol",
    NodeRole.CONTROLLER: "sasl.mechanism.controller.protocol",
}
_CLIENT_CREDENTIALS: Final = (
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
)
_LOGIN_OPTIONS: Final = (
    ("username", "password"),
    ("clientId", "clientSecret"),  # OAUTHBEARER: the secret that nodes show to their provider is one that they share
    ("oauth.client.id", "oauth.client.secret"),
)
_PLAINTEXT: Final = "PLAINTEXT"


def is_protected(found: Mapping[str, str], role: NodeRole) -> bool:
    """True if `protect_nodes` has found protection for the calls to this role."""
    return f"{prefix_of(role)}{PROTOCOL.name}" in found


def protect_nodes(
    found: dict[str, str], listeners: Mapping[NodeRole, tuple[str, str]], remarks: list[str], *, is_sole_voter: bool
) -> None:
    """Copies the settings of the listeners for nodes, and removes those that have no other use.

    :param listeners: name and protocol of Kafka's listener for the calls to each role
    :raises KafkaConfigurationError: a listener has SASL, and this node has no password for it
    """
    if SOCKET_DIR.name not in found and KEY_STORE.name not in found:  # both are stronger
        for role, (name, protocol) in listeners.items():
            if protocol != _PLAINTEXT:
                settings = _settings(found, name, protocol)
                if protocol.startswith("SASL"):
                    settings[JAAS_CONFIG] = _login(found, role, name, remarks, is_sole_voter=is_sole_voter)
                found |= {f"{prefix_of(role)}{key}": value for key, value in settings.items()}
        if NodeRole.BROKER in listeners and not is_protected(found, NodeRole.BROKER) and _denies_anonymous(found):
            copy_protection(found, NodeRole.CONTROLLER, NodeRole.BROKER)  # Klamm's port for brokers asks no ACL
    for key in list(found):
        is_copy = key.startswith(tuple(map(prefix_of, NodeRole)))
        if key in MECHANISM_KEYS.values() or (key.endswith(ENDPOINT_IDENTIFICATION.name) and not is_copy):
            del found[key]


def _settings(found: Mapping[str, str], name: str, protocol: str) -> dict[str, str]:
    settings = {PROTOCOL.name: protocol}
    for key in COPIED_KEYS if protocol.endswith("SSL") else ():
        is_general = not (key == CLIENT_AUTH.name and protocol.startswith("SASL"))  # as for clients
        value = found.get(f"listener.name.{name.lower()}.{key}", found.get(key) if is_general else None)
        if value or (value is not None and key == ENDPOINT_IDENTIFICATION.name):
            settings[key] = value
    return settings


def _login(found: Mapping[str, str], role: NodeRole, name: str, remarks: list[str], *, is_sole_voter: bool) -> str:
    """One entry for JAAS with this node's user and password, and with the other users that the listener has."""
    listener = f"listener.name.{name.lower()}."
    mechanism = found.get(MECHANISM_KEYS[role], "plain").lower()
    prefixes = (f"{listener}{mechanism}.", listener, "")
    modules = [module for prefix in prefixes for module in _modules(found, f"{prefix}{JAAS_CONFIG}")]
    pairs = [(each.options.get(one), each.options.get(other)) for each in modules for one, other in _LOGIN_OPTIONS]
    pairs += [(found.get(each + _CLIENT_CREDENTIALS[0]), found.get(each + _CLIENT_CREDENTIALS[1])) for each in prefixes]
    user, password = next(((user, password) for user, password in pairs if user and password), ("", ""))
    if not user:
        advice = f'give all nodes the same username="..." password="..." in {prefixes[0]}{JAAS_CONFIG}'
        if not is_sole_voter and mechanism not in ("gssapi", "oauthbearer"):  # with these, Kafka needs no password
            raise KafkaConfigurationError(f"listener {name}: nodes need a password for each other; {advice}")
        remarks.append(f"no other node can log in at this one; to add nodes, {advice}")
        user, password = "node", secrets.token_urlsafe()
    users = next(filter(None, (plain_users([each]) for each in modules)), {})
    return modules_text([plain_module(users, username=user, password=password)])


def _modules(found: Mapping[str, str], key: str) -> tuple[LoginModule, ...]:
    try:
        return parse_modules(found.get(key, ""))
    except ValueError as error:
        raise KafkaConfigurationError(f"{key}: {error}") from None


def _denies_anonymous(found: Mapping[str, str]) -> bool:
    """True if ACLs keep those without a login from posing as a broker, also at a listener without protection."""
    is_open = found.get("allow.everyone.if.no.acl.found", "").lower() == "true"
    is_open = is_open or ANONYMOUS in listed_users(found.get("super.users", ""))
    return bool(found.get("authorizer.class.name")) and not is_open


def copy_protection(found: dict[str, str], from_role: NodeRole, to_role: NodeRole) -> None:
    """Gives the calls to one role the protection of those to the other, if they have any."""
    source, target = prefix_of(from_role), prefix_of(to_role)
    found |= {target + key.removeprefix(source): value for key, value in found.items() if key.startswith(source)}
