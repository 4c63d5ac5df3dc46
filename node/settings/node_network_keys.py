"""The settings that say how a node reaches the others of its cluster, and how it proves who it is."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from ...cluster.config_key import parse_int
from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import NODES_LISTENER
from ...transport.node_identity import NodeRole, own_name
from ...transport.node_network import SETUP_TIMEOUT_MS, NodeNetwork
from ...transport.tls.certificates import Certificates, TlsFiles, TlsStores
from ..security.authorization import UNAUTHENTICATED_NODES, Authorization
from .node_config import Address, ConfigValues, parse_text
from .node_protection_keys import NODE_LISTENER_PREFIX, node_protections
from .setting import build, key_of, setting, view

_PREFIX: Final = f"listener.name.{NODES_LISTENER.lower()}.ssl"


@dataclass(frozen=True, slots=True)
class NodeNetworkConfig:
    """The settings from which `node_network` makes a `NodeNetwork`."""

    socket_dir: str | None = setting(
        "node.socket.dir",
        None,
        parse_text,
        "If all nodes run on this machine: the directory through which they reach each other, instead of over TCP. "
        "Only the user of the nodes may enter it, so nobody else can pose as a node. It must be the same for all "
        "nodes.",
    )
    key_store: str | None = setting(
        f"{_PREFIX}.keystore.location",
        None,
        parse_text,
        "If nodes run on several machines: the PEM file with this node's private key, its certificate, and the "
        "certificates of those who issued it. Nodes then encrypt the traffic between them, and prove who they are "
        "([security/index.md](../security/index.md)). The file is read again when it changes.",
    )
    key_password: str | None = setting(
        f"{_PREFIX}.key.password",
        None,
        parse_text,
        "The password of this private key, if it is encrypted.",
        is_sensitive=True,
    )
    trust_store: str | None = setting(
        f"{_PREFIX}.truststore.location",
        None,
        parse_text,
        "The PEM file with the certificates of the authorities (CAs) that issue the certificates of nodes. It is "
        "read again when it changes.",
    )
    setup_timeout_ms: int = setting(
        "socket.connection.setup.timeout.ms",
        SETUP_TIMEOUT_MS,
        parse_int(minimum=1_000, maximum=600_000),
        "How long opening a connection may take, including its TLS handshake. The limits for pings, logins and waiting "
        "for replicas follow it. It must be more than four round trips "
        "([slow networks](../operations/network-faults.md#tune-for-a-slow-network)).",
    )


SOCKET_DIR: Final = key_of(NodeNetworkConfig, "socket_dir")
KEY_STORE: Final = key_of(NodeNetworkConfig, "key_store")
_TRUST_STORE: Final = key_of(NodeNetworkConfig, "trust_store")


def node_network(
    values: ConfigValues, role: NodeRole, node_id: int, properties: Mapping[str, str] | None = None
) -> NodeNetwork:
    """Returns how one node reaches the others. `properties` are the lines of its file, after `from_kafka`.

    :raises KafkaConfigurationError: the certificates cannot be used, or do not name this node
    """
    setup_timeout_ms = view(NodeNetworkConfig, values).setup_timeout_ms
    return replace(_protected_network(values, role, node_id, properties), setup_timeout_ms=setup_timeout_ms)


def _protected_network(
    values: ConfigValues, role: NodeRole, node_id: int, properties: Mapping[str, str] | None
) -> NodeNetwork:
    given = view(NodeNetworkConfig, values)
    folder = given.socket_dir
    key_store = given.key_store
    trust_store = given.trust_store
    if folder is not None and (key_store or trust_store):
        raise KafkaConfigurationError(
            f"{SOCKET_DIR.name}: nodes on one machine need no certificates, and nodes on several machines cannot use "
            f"a directory; remove it, or {_PREFIX}.*"
        )
    if folder is not None:
        return NodeNetwork(Path(folder))
    if key_store is None and trust_store is None:
        if not any(name.startswith(NODE_LISTENER_PREFIX) for name in properties or ()):
            return NodeNetwork()
        return NodeNetwork(protections=node_protections(properties or {}, build(Authorization, values), role))
    if key_store is None or trust_store is None:
        missing = KEY_STORE if key_store is None else _TRUST_STORE
        raise KafkaConfigurationError(f"{missing.name} is required, too; docs/security/index.md shows what nodes need")
    return network_with_certificates(Path(key_store), Path(trust_store), role, node_id, given.key_password)


def network_with_certificates(
    key_store: Path, trust_store: Path, role: NodeRole, node_id: int, key_password: str | None = None
) -> NodeNetwork:
    """Returns a network over TCP in which this node is the one that its certificate names.

    :raises KafkaConfigurationError: the certificates cannot be used, or do not name this node
    """
    clusters: list[str] = []

    def check(stores: TlsStores) -> None:
        """Checks the certificates, at the start and whenever there are new ones.

        They must be of the same node, and other nodes must accept them.
        """
        from ...transport.tls.grpc_credentials import check_key
        from ...transport.tls.self_check import check_trust

        if stores.key_store is None:
            raise KafkaConfigurationError(f"{key_store}: has no private key")
        try:
            cluster = own_name(stores.key_store.names.uris, role, node_id).cluster
            if clusters and cluster != clusters[0]:
                raise KafkaConfigurationError(f"is for the cluster {cluster}, and this is {clusters[0]}")
            check_key(stores)
            check_trust(stores)
        except KafkaConfigurationError as error:
            raise KafkaConfigurationError(f"{key_store}: {error}") from None
        clusters[:] = [cluster]

    certificates = Certificates(TlsFiles((key_store,), (trust_store,), key_password), check=check)
    return NodeNetwork(certificates=certificates, cluster=clusters[0])


def is_unprotected(network: NodeNetwork, role: NodeRole, listen: Address) -> bool:
    """Returns True if other machines reach the address at which this role serves nodes, and nothing protects it."""
    return not (listen.is_loopback or network.is_closed or role in network.protections)


def check_protection(values: ConfigValues, network: NodeNetwork, role: NodeRole, listen: Address) -> None:
    """Checks that nobody can get around this node's ACLs by posing as another node.

    :raises KafkaConfigurationError: anybody who reaches `listen` could, and the file does not accept that
    """
    given = view(Authorization, values)
    if given.enabled and not given.allows_unauthenticated_nodes and is_unprotected(network, role, listen):
        raise KafkaConfigurationError(
            f"this {role} checks ACLs, but whoever reaches {listen} could pose as a node and get around them. Give the "
            f"nodes certificates (`klamm certs`, docs/security/index.md), or Kafka's SSL or SASL between nodes. To "
            f"accept the risk, set {UNAUTHENTICATED_NODES.name}=true"
        )


def open_network_remarks(network: NodeNetwork, role: NodeRole, listen: Address) -> tuple[str, ...]:
    """Returns the warnings to log if others could pose as nodes where this role listens for them, or nodes cannot
    connect.
    """
    of_stores = {protection.certificates.last_seen.remark for protection in network.protections.values()} - {""}
    impostors = None if listen.is_loopback else network.impostors(role)
    if impostors is None:
        return tuple(of_stores)
    return (
        *of_stores,
        f"{impostors} {listen} can pose as a node, read all data and change the cluster; give certificates to the "
        f"nodes (`klamm certs`, {_PREFIX}.*), or let only nodes reach this port",
    )


def open_to_nodes(network: NodeNetwork, role: NodeRole, listen: Address) -> str | None:
    """Returns the note for the status if others could pose as nodes.

    It has no address, so that one line stands for all nodes.
    """
    impostors = None if listen.is_loopback else network.impostors(role)
    if impostors is None:
        return None
    return (
        f"Open to the network: {impostors} the port at which {role}s serve other nodes can pose as a node, read all "
        "data and lose acknowledged records. See docs/security/index.md."
    )
