"""The certificates of a secure cluster, and the layout whose nodes use them. Each node has its own files:

    <folder>/security/<node>.pem          identifies it to other nodes
    <folder>/security/<node>-trusted.pem  the authorities (CAs) of other nodes that it trusts
    <folder>/security/<node>-clients.pem  identifies a broker to clients

`klamm certs` makes the same files, but each call takes half a second, and a campaign needs dozens.
"""

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import grpc
from klamm.deploy.machine.layout import BROKER, ClusterLayout, NodeSpec
from klamm.deploy.machine.security_files import authority_path, create_secrets, write_private
from klamm.transport.node_identity import NodeName, NodeRole
from klamm.transport.tls.authority import CertificateAuthority

CLUSTER: Final = "chaos"
_OBSERVER: Final = NodeName(CLUSTER, NodeRole.BROKER, 99)
"""The campaign poses as this node, because controllers respond only to nodes."""
_AGE_SECONDS: Final = 86_400
"""Authorities are backdated, so that they are valid for a node whose clock was moved back."""


@dataclass(frozen=True, slots=True)
class HostedNode(NodeSpec):
    """A node whose data can be on a disk of its own, apart from its log and its configuration."""

    nodes_port: int | None = None  # where other brokers reach a broker of a secure cluster

    @property
    def disk(self) -> Path:
        """The mount point. It is beside the node's folder, because that must be empty at the first start."""
        return self.folder.with_name(f"{self.folder.name}-disk")

    @property
    def data_folder(self) -> Path:
        return self.disk / "data"


class SecureLayout(ClusterLayout):
    """Nodes with these certificates in their settings."""

    def _config(self, node: NodeSpec) -> dict[str, str]:
        assert isinstance(node, HostedNode)
        config = super()._config(node)
        config["listener.name.nodes.ssl.keystore.location"] = str(key_path(self, node))
        config["listener.name.nodes.ssl.truststore.location"] = str(trust_path(self, node))
        if node.role == BROKER:
            config["listeners"] += f",NODES://{node.host}:{node.nodes_port}"
            config["ssl.keystore.location"] = str(clients_path(self, node))
        return config


def key_path(layout: ClusterLayout, node: NodeSpec) -> Path:
    """The file with the key and certificate of a node."""
    return authority_path(layout.folder).with_name(f"{node.name}.pem")


def trust_path(layout: ClusterLayout, node: NodeSpec) -> Path:
    """The file with the authorities that a node trusts."""
    return authority_path(layout.folder).with_name(f"{node.name}-trusted.pem")


def clients_path(layout: ClusterLayout, node: NodeSpec) -> Path:
    """The file with the key and certificate that a broker shows to clients."""
    return authority_path(layout.folder).with_name(f"{node.name}-clients.pem")


class Certificates:
    """Issues certificates. The caller writes them to the nodes' files, and signals the nodes."""

    def __init__(self, layout: ClusterLayout) -> None:
        self._layout = layout
        self._clients = _new_authority("clients")
        self._nodes = self._next = _new_authority("nodes 1")
        self._count = 1  # how many authorities the nodes have had
        self._trusted = self._nodes.certificate  # what the observer trusts
        self._observer = self._nodes.issue("observer", uris=[str(_OBSERVER)])

    def create_files(self) -> None:
        """Writes the files for the first start of the cluster, including the passwords of its first users."""
        folder = self._layout.folder
        create_secrets(folder, self._layout.nodes[0].host)
        write_private(authority_path(folder), self._clients.certificate.decode())
        for node in self._layout.nodes:
            write_private(key_path(self._layout, node), self.of_node(node).decode())
            write_private(trust_path(self._layout, node), self._trusted.decode())
            if node.role == BROKER:
                write_private(clients_path(self._layout, node), self.for_clients(node).decode())

    def of_node(self, node: NodeSpec) -> bytes:
        """Returns a new key and certificate that identify this node to other nodes."""
        name = NodeName(CLUSTER, NodeRole(node.role), node.node_id)
        return self._nodes.issue(node.name, hosts=[node.host], uris=[str(name)])

    def for_clients(self, node: NodeSpec) -> bytes:
        """Returns a new key and certificate that identify this broker to clients."""
        return self._clients.issue(node.name, hosts=[node.host])

    def prepare_authority(self) -> bytes:
        """Makes another authority for nodes. Returns what all nodes must trust before it is used."""
        self._count += 1
        self._next = _new_authority(f"nodes {self._count}")
        self._trusted = self._nodes.certificate + self._next.certificate
        return self._trusted

    def use_prepared_authority(self) -> bytes:
        """Switches to the prepared authority. Returns what nodes should trust once all have new certificates."""
        self._nodes = self._next
        self._observer = self._nodes.issue("observer", uris=[str(_OBSERVER)])
        return self._nodes.certificate

    def credentials_for_controllers(self) -> grpc.ChannelCredentials:
        """Returns the credentials with which the observer poses as a node."""
        return grpc.ssl_channel_credentials(self._trusted, self._observer, self._observer)

    def credentials_for_brokers(self) -> grpc.ChannelCredentials:
        """Returns the credentials of a client."""
        return grpc.ssl_channel_credentials(self._clients.certificate)


def _new_authority(name: str) -> CertificateAuthority:
    return CertificateAuthority.create(f"Chaos {name}", time.time() - _AGE_SECONDS, uris=[f"klamm://{CLUSTER}"])
