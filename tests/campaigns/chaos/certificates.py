"""The certificates of a secure cluster: each node is on a host of its own, so it has its own.

    <folder>/security/<node>.pem          by which other nodes know it
    <folder>/security/<node>-trusted.pem  the authorities (CAs) of other nodes that it trusts
    <folder>/security/<node>-clients.pem  by which clients know a broker

`klamm certs` makes the same, but each run of a command takes half a second of the machine, and a campaign needs dozens.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

import grpc
from campaigns.chaos.hosted_node import HostedNode
from klamm.deploy.machine.layout import BROKER, ClusterLayout, NodeSpec
from klamm.deploy.machine.security_files import authority_path, create_secrets, write_private
from klamm.transport.node_identity import NodeName, NodeRole
from klamm.transport.tls.authority import CertificateAuthority

CLUSTER: Final = "chaos"
_OBSERVER: Final = NodeName(CLUSTER, NodeRole.BROKER, 99)
"""The campaign asks controllers how they are, and they answer nodes alone."""
_AGE_SECONDS: Final = 86_400
"""Of each authority when it is made: nodes whose clocks are moved must not find it too new."""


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
    """Key and certificate of a node."""
    return authority_path(layout.folder).with_name(f"{node.name}.pem")


def trust_path(layout: ClusterLayout, node: NodeSpec) -> Path:
    """What it trusts."""
    return authority_path(layout.folder).with_name(f"{node.name}-trusted.pem")


def clients_path(layout: ClusterLayout, node: NodeSpec) -> Path:
    """Key and certificate that a broker shows to clients."""
    return authority_path(layout.folder).with_name(f"{node.name}-clients.pem")


class Certificates:
    """Issues them. Who calls this writes them to the nodes' files, and tells the nodes."""

    def __init__(self, layout: ClusterLayout) -> None:
        self._layout = layout
        self._clients = _new_authority("clients")
        self._nodes = self._next = _new_authority("nodes 1")
        self._count = 1  # of the authorities that nodes have had
        self._trusted = self._nodes.certificate  # by the observer
        self._observer = self._nodes.issue("observer", uris=[str(_OBSERVER)])

    def create_files(self) -> None:
        """For the first start of the cluster, with the passwords of its first users."""
        folder = self._layout.folder
        create_secrets(folder, self._layout.nodes[0].host)
        write_private(authority_path(folder), self._clients.certificate.decode())
        for node in self._layout.nodes:
            write_private(key_path(self._layout, node), self.of_node(node).decode())
            write_private(trust_path(self._layout, node), self._trusted.decode())
            if node.role == BROKER:
                write_private(clients_path(self._layout, node), self.for_clients(node).decode())

    def of_node(self, node: NodeSpec) -> bytes:
        """A new key and certificate by which other nodes know this one."""
        name = NodeName(CLUSTER, NodeRole(node.role), node.node_id)
        return self._nodes.issue(node.name, hosts=[node.host], uris=[str(name)])

    def for_clients(self, node: NodeSpec) -> bytes:
        """A new key and certificate by which clients know a broker."""
        return self._clients.issue(node.name, hosts=[node.host])

    def prepare_authority(self) -> bytes:
        """Makes another authority for nodes. Returns what all nodes must trust before it is used."""
        self._count += 1
        self._next = _new_authority(f"nodes {self._count}")
        self._trusted = self._nodes.certificate + self._next.certificate
        return self._trusted

    def use_prepared_authority(self) -> bytes:
        """From now on it issues their certificates. Returns what nodes should trust when each of them has one."""
        self._nodes = self._next
        self._observer = self._nodes.issue("observer", uris=[str(_OBSERVER)])
        return self._nodes.certificate

    def credentials_for_controllers(self) -> grpc.ChannelCredentials:
        """Those of the observer."""
        return grpc.ssl_channel_credentials(self._trusted, self._observer, self._observer)

    def credentials_for_brokers(self) -> grpc.ChannelCredentials:
        """Those of a client."""
        return grpc.ssl_channel_credentials(self._clients.certificate)


def _new_authority(name: str) -> CertificateAuthority:
    return CertificateAuthority.create(f"Chaos {name}", time.time() - _AGE_SECONDS, uris=[f"klamm://{CLUSTER}"])
