"""Lets a single node with ACLs start without certificates: its roles talk through sockets, so no other node gets in."""

import hashlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from ...broker.settings.config import BOOTSTRAP, BrokerConfig
from ...controller.config import VOTERS, ControllerConfig
from ...node.security.authorization import AUTHORIZER, UNAUTHENTICATED_NODES, names_authorizer
from ...node.settings.config_errors import ConfigErrors
from ...node.settings.node_network_keys import SOCKET_DIR, is_unprotected
from ...node.settings.providers import with_provided_values
from ...proto.identifiers import NODES_LISTENER
from ...transport.node_identity import NodeRole

SINGLE_NODE_REMARK: Final = (
    "no other node can join, because this one checks ACLs and could not tell a node from an impostor; to add nodes, "
    f"give them certificates (docs/security/index.md), or set {UNAUTHENTICATED_NODES.name}=true"
)


def is_single_node_with_acls(properties: Mapping[str, str]) -> bool:
    """Returns True if a file names an authorizer and only one controller, and does not accept unauthenticated nodes."""
    given = with_provided_values(properties, ConfigErrors())  # the caller reports mistakes
    has_one_voter = "," not in (given.get(VOTERS.name) or given.get(BOOTSTRAP.name, ""))
    is_strict = given.get(UNAUTHENTICATED_NODES.name, "false").lower() == "false"
    return has_one_voter and is_strict and names_authorizer(given.get(AUTHORIZER, ""))


def needs_sockets(controller: ControllerConfig, broker: BrokerConfig) -> bool:
    """Returns True if others could pose as nodes at a port of these roles, and sockets can replace the ports."""
    is_controller_open = is_unprotected(controller.network, NodeRole.CONTROLLER, controller.listen)
    is_broker_open = is_unprotected(broker.network, NodeRole.BROKER, broker.listen_for_nodes or broker.listen)
    # A socket is named after its port, so the broker finds it only if the voter has the listener's port.
    has_one_port = [voter.port for voter in controller.voters.values()] == [controller.listen.port]
    return (is_controller_open or is_broker_open) and has_one_port


def with_sockets(properties: Mapping[str, str], metadata_dir: Path) -> dict[str, str]:
    """Returns the lines of a file with a directory for sockets in place of the ports for other nodes."""
    closed = {**properties, SOCKET_DIR.name: str(_socket_dir(metadata_dir))}
    for key in {"listeners", "advertised.listeners"} & closed.keys():
        listeners = closed.pop(key).split(",")
        kept = [listener for listener in listeners if not listener.strip().upper().startswith(f"{NODES_LISTENER}:")]
        if kept:
            closed[key] = ",".join(kept)
    return closed


def _socket_dir(metadata_dir: Path) -> Path:
    """Returns the same short path at each start. A data folder may have too long a path, or not support sockets."""
    parent = "/tmp" if os.access("/tmp", os.W_OK) else "/dev/shm"  # a container's root may be read-only
    digest = hashlib.sha256(os.fsencode(metadata_dir.resolve())).hexdigest()[:16]
    return Path(parent, f"klamm-sockets-{os.geteuid()}-{digest}")
