"""Finds the settings that protect the traffic between nodes in a file of Apache Kafka.

Kafka's brokers call each other through one of the listeners for clients, and controllers have one of their own. Klamm's
nodes speak gRPC at other ports, and protect those with the settings of these two listeners. Here the settings are
copied to where both roles find them: `node.listener.broker.*` and `node.listener.controller.*`, by the role that is
called. `node_protection_keys.py` reads them.
"""

import secrets
from collections.abc import Mapping
from typing import Final

from ...cluster.security.acls import ANONYMOUS
from ...proto.errors import KafkaConfigurationError
from ...transport.node_identity import NodeRole
from ..security.authorization import AUTHORIZER, listed_users, names_authorizer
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


def is_protected(properties: Mapping[str, str], role: NodeRole) -> bool:
    """Returns True if `protect_nodes` has found protection for the calls to this role."""
    return f"{prefix_of(role)}{PROTOCOL.name}" in properties


def protect_nodes(
    properties: dict[str, str],
    listeners: Mapping[NodeRole, tuple[str, str]],
    remarks: list[str],
    *,
    is_sole_voter: bool,
) -> None:
    """Copies the settings of the listeners for nodes, and removes those that have no other use.

    :param listeners: name and protocol of Kafka's listener for the calls to each role
    :raises KafkaConfigurationError: a listener has SASL, and this node has no password for it
    """
    if SOCKET_DIR.name not in properties and KEY_STORE.name not in properties:  # both are stronger
        for role, (name, protocol) in listeners.items():
            if protocol != _PLAINTEXT:
                settings = _settings(properties, name, protocol)
                if protocol.startswith("SASL"):
                    settings[JAAS_CONFIG] = _login(properties, role, name, remarks, is_sole_voter=is_sole_voter)
                properties |= {f"{prefix_of(role)}{key}": value for key, value in settings.items()}
        if (
            NodeRole.BROKER in listeners
            and not is_protected(properties, NodeRole.BROKER)
            and _denies_anonymous(properties)
        ):
            copy_protection(properties, NodeRole.CONTROLLER, NodeRole.BROKER)  # Klamm's port for brokers asks no ACL
    for key in list(properties):
        is_copy = key.startswith(tuple(map(prefix_of, NodeRole)))
        if key in MECHANISM_KEYS.values() or (key.endswith(ENDPOINT_IDENTIFICATION.name) and not is_copy):
            del properties[key]


def _settings(properties: Mapping[str, str], name: str, protocol: str) -> dict[str, str]:
    settings = {PROTOCOL.name: protocol}
    for key in COPIED_KEYS if protocol.endswith("SSL") else ():
        is_general = not (key == CLIENT_AUTH.name and protocol.startswith("SASL"))  # as for clients
        value = properties.get(f"listener.name.{name.lower()}.{key}", properties.get(key) if is_general else None)
        if value or (value is not None and key == ENDPOINT_IDENTIFICATION.name):
            settings[key] = value
    return settings


def _login(properties: Mapping[str, str], role: NodeRole, name: str, remarks: list[str], *, is_sole_voter: bool) -> str:
    """Returns one entry for JAAS with this node's user and password, and with the other users that the listener has."""
    listener = f"listener.name.{name.lower()}."
    mechanism = properties.get(MECHANISM_KEYS[role], "plain").lower()
    prefixes = (f"{listener}{mechanism}.", listener, "")
    modules = [module for prefix in prefixes for module in _modules(properties, f"{prefix}{JAAS_CONFIG}")]
    pairs = [
        (module.options.get(user_option), module.options.get(password_option))
        for module in modules
        for user_option, password_option in _LOGIN_OPTIONS
    ]
    pairs += [
        (properties.get(prefix + _CLIENT_CREDENTIALS[0]), properties.get(prefix + _CLIENT_CREDENTIALS[1]))
        for prefix in prefixes
    ]
    user, password = next(((user, password) for user, password in pairs if user and password), ("", ""))
    if not user:
        advice = f'give all nodes the same username="..." password="..." in {prefixes[0]}{JAAS_CONFIG}'
        if not is_sole_voter and mechanism not in ("gssapi", "oauthbearer"):  # with these, Kafka needs no password
            raise KafkaConfigurationError(f"listener {name}: nodes need a password for each other; {advice}")
        remarks.append(f"no other node can log in at this one; to add nodes, {advice}")
        user, password = "node", secrets.token_urlsafe()
    users = next(filter(None, (plain_users([module]) for module in modules)), {})
    return modules_text([plain_module(users, username=user, password=password)])


def _modules(properties: Mapping[str, str], key: str) -> tuple[LoginModule, ...]:
    try:
        return parse_modules(properties.get(key, ""))
    except ValueError as error:
        raise KafkaConfigurationError(f"{key}: {error}") from None


def _denies_anonymous(properties: Mapping[str, str]) -> bool:
    """Returns True if ACLs keep those without a login from posing as a broker, even at an unprotected listener."""
    is_open = properties.get("allow.everyone.if.no.acl.found", "").lower() == "true"
    is_open = is_open or ANONYMOUS in listed_users(properties.get("super.users", ""))
    return names_authorizer(properties.get(AUTHORIZER, "")) and not is_open


def copy_protection(properties: dict[str, str], from_role: NodeRole, to_role: NodeRole) -> None:
    """Gives the calls to one role the protection of those to the other, if they have any."""
    source, target = prefix_of(from_role), prefix_of(to_role)
    properties |= {
        target + key.removeprefix(source): value for key, value in properties.items() if key.startswith(source)
    }
