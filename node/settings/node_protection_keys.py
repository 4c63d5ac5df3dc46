"""Makes a `NodeProtection` from the settings of one of Kafka's listeners for nodes (`node_listeners.py`)."""

import re
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from ...cluster.security.acls import USER_PREFIX
from ...proto.errors import KafkaConfigurationError
from ...transport.node_identity import NodeRole
from ...transport.node_protection import NodeProtection, login_token, without_authority
from ...transport.tls.certificates import Certificates, TlsStores
from ..security.authorization import Authorization
from ..security.jaas import parse_modules, plain_users
from ..security.principal_rules import PrincipalRule, user_name
from .jaas_keys import JAAS_CONFIG, parse_jaas
from .node_config import ConfigDefinition, ConfigValues, parse_text
from .setting import derived_from, key_of, keys_of, same_setting, setting, view
from .tls_keys import KEYSTORE_LOCATION, PrincipalConfig, TlsConfig, TlsStoreConfig, tls_files

NODE_LISTENER_PREFIX: Final = "node.listener."
_NUMBER: Final = re.compile(r"[0-9]+")


@dataclass(frozen=True, slots=True)
class _NodeListenerConfig:
    """The keys behind `node.listener.<role>.`. Nobody writes them by hand."""

    protocol: str = setting("security.protocol", "PLAINTEXT", parse_text, "")
    jaas: str = setting(JAAS_CONFIG, "", parse_jaas, "", is_sensitive=True)
    endpoint_identification: str = setting("ssl.endpoint.identification.algorithm", "https", str, "")
    stores: TlsStoreConfig = derived_from(TlsStoreConfig, default_factory=TlsStoreConfig)
    client_auth: ssl.VerifyMode = same_setting(TlsConfig, "client_auth")
    principal_rules: tuple[PrincipalRule, ...] = same_setting(PrincipalConfig, "rules")


PROTOCOL: Final = key_of(_NodeListenerConfig, "protocol")
ENDPOINT_IDENTIFICATION: Final = key_of(_NodeListenerConfig, "endpoint_identification")
_DEFINITION: Final = ConfigDefinition(
    (*keys_of(_NodeListenerConfig), key_of(TlsConfig, "client_auth"), *keys_of(PrincipalConfig))
)
COPIED_KEYS: Final = tuple(name for name in _DEFINITION.keys if name.startswith("ssl."))
"""The settings of a listener that count for nodes, too."""


def prefix_of(role: NodeRole) -> str:
    """Returns the prefix of the settings for calls to this role."""
    return f"{NODE_LISTENER_PREFIX}{role}."


def node_protections(
    properties: Mapping[str, str], authorization: Authorization, own_role: NodeRole
) -> dict[NodeRole, NodeProtection]:
    """Returns the protection of the calls to each role that has any, for a node with `own_role`.

    :raises KafkaConfigurationError: the stores cannot be used
    """
    protections = {}
    for role in NodeRole:
        prefix = prefix_of(role)
        own = {key.removeprefix(prefix): value for key, value in properties.items() if key.startswith(prefix)}
        if own and (own_role, role) != (NodeRole.CONTROLLER, NodeRole.BROKER):  # controllers call no broker
            try:
                protections[role] = _protection(_DEFINITION.resolve(own), authorization)
                if role is own_role and protections[role].certificates.current.key_store is None:
                    raise KafkaConfigurationError(f"set {KEYSTORE_LOCATION.name} to a file with this node's key")
            except KafkaConfigurationError as error:
                raise KafkaConfigurationError(f"the listener for calls to {role}s: {error}") from None
    return protections


def _protection(values: ConfigValues, authorization: Authorization) -> NodeProtection:
    given = view(_NodeListenerConfig, values)
    tokens = _tokens(given.jaas, authorization) if given.protocol != "SSL" else ()
    token = next(iter(tokens), None)
    if not given.protocol.endswith("SSL"):
        return without_authority(tokens)
    from ...transport.tls.server_identities import ServerIdentities

    has_client_auth = given.client_auth is not ssl.CERT_NONE
    certificates = _certificates(values, has_client_auth=has_client_auth)
    # Without a password, callers show their certificate even if Kafka's would not: nothing else tells them apart.
    requires_certificate = has_client_auth or (token is None and _is_good_for_callers(certificates.current))
    has_principals = has_client_auth and authorization.enabled
    return NodeProtection(
        certificates,
        requires_certificate,
        _node_check(certificates, given.principal_rules, authorization) if has_principals else None,
        token,
        tokens,
        servers=None if given.endpoint_identification else ServerIdentities(certificates),
        ignores_numbers=has_principals and _ignores_numbers(certificates, given.principal_rules, authorization),
    )


def _tokens(jaas: str, authorization: Authorization) -> tuple[str, ...]:
    """Returns the accepted tokens: first this node's own, then those of the super users whose passwords it knows."""
    modules = parse_modules(jaas)
    own = [(module.options.get("username", ""), module.options.get("password", "")) for module in modules]
    if not own or not all(own[0]):
        raise KafkaConfigurationError(f"{JAAS_CONFIG} needs username and password")
    others = [login for login in plain_users(modules).items() if USER_PREFIX + login[0] in authorization.super_users]
    return tuple(login_token(*login) for login in dict.fromkeys((own[0], *others)))


def _certificates(values: ConfigValues, *, has_client_auth: bool) -> Certificates:
    from ...transport.tls.grpc_credentials import check_key
    from ...transport.tls.self_check import check_trust, for_same_subject

    files = tls_files(values)
    if has_client_auth and not (files.key_store and files.trust_store):
        raise KafkaConfigurationError(f"with ssl.client.auth, set {KEYSTORE_LOCATION.name} and ssl.truststore.location")
    was_good: list[bool] = []

    def check(stores: TlsStores) -> TlsStores:
        """Checks the certificates. It is called again for new ones, which must not lock this node out."""
        check_key(stores)
        stores = for_same_subject(stores)
        if not was_good:
            was_good.append(has_client_auth or _is_good_for_callers(stores))
        if was_good[0]:
            check_trust(stores)
        return stores

    return Certificates(files, check=check)


def _is_good_for_callers(stores: TlsStores) -> bool:
    from ...transport.tls.self_check import check_trust

    if stores.key_store is None or stores.trust_store is None:
        return False
    try:
        check_trust(stores)
    except KafkaConfigurationError:
        return False
    return True


def _node_check(
    certificates: Certificates, rules: tuple[PrincipalRule, ...], authorization: Authorization
) -> Callable[[str], bool]:
    def is_node(subject: str) -> bool:
        own = certificates.last_seen.key_store
        if own is not None and subject == own.names.subject:
            return True
        is_alike = own is not None and _NUMBER.split(subject) == _NUMBER.split(own.names.subject)
        if is_alike and _ignores_numbers(certificates, rules, authorization):
            return True
        return _is_super_user(subject, rules, authorization)

    return is_node


def _ignores_numbers(
    certificates: Certificates, rules: tuple[PrincipalRule, ...], authorization: Authorization
) -> bool:
    """Returns True if the numbers in the subjects of certificates are ignored when they are compared.

    Where everybody may do what has no ACL, Kafka's brokers need not be super users. Then numbers may differ.

    If this node is one all the same, so are the others, and a like subject is that of a client: host-17 beside host-1.
    """
    own = certificates.last_seen.key_store
    if own is None or not authorization.allows_without_entries or not _NUMBER.search(own.names.subject):
        return False
    return not _is_super_user(own.names.subject, rules, authorization)


def _is_super_user(subject: str, rules: tuple[PrincipalRule, ...], authorization: Authorization) -> bool:
    user = user_name(rules, subject)
    return user is not None and USER_PREFIX + user in authorization.super_users
