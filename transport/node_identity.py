"""Reads a node's identity from its certificate, and defines which calls between nodes it permits. Pure.

A certificate names its node by a URI such as `klamm://orders/broker/3`, in its subject alternative names. A node that
is broker and controller has two of them. `RULES` lists every call that nodes serve to each other: who may make it, and
whose id its messages may have. What is not in this table is refused (`node_guard.py`).
"""

import re
from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final, NamedTuple, override

from ..proto.errors import KafkaConfigurationError

if TYPE_CHECKING:
    from ..proto.command_pb2 import Command  # `klamm --help` would wait for it

CLUSTER_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}", re.ASCII)
_URI: Final = re.compile(rf"klamm://({CLUSTER_NAME.pattern})/(broker|controller)/(0|[1-9][0-9]{{0,9}})", re.ASCII)


class NodeRole(StrEnum):
    """A node that has both roles has both names."""

    BROKER = "broker"
    CONTROLLER = "controller"


class NodeName(NamedTuple):
    """One role of one node. Its text is the URI in certificates."""

    cluster: str
    role: NodeRole
    node_id: int

    @override
    def __str__(self) -> str:
        return f"klamm://{self.cluster}/{self.role}/{self.node_id}"


def node_names(uris: Iterable[str]) -> frozenset[NodeName]:
    """Returns the nodes among the names of a certificate. Empty for the certificate of a client."""
    matches = filter(None, map(_URI.fullmatch, uris))
    return frozenset(NodeName(name[1], NodeRole(name[2]), int(name[3])) for name in matches)


def own_name(uris: Iterable[str], role: NodeRole, node_id: int) -> NodeName:
    """Returns the name of this node in its own certificate. It also says which cluster this is.

    :raises KafkaConfigurationError: the certificate is another node's, or none of a node
    """
    names = node_names(uris)
    own = sorted(name for name in names if (name.role, name.node_id) == (role, node_id))
    if len(own) == 1:
        return own[0]
    if own:
        raise KafkaConfigurationError(f"names {role} {node_id} of several clusters; a node belongs to one")
    named = ", ".join(sorted(map(str, names))) or "no node"
    raise KafkaConfigurationError(
        f"must name this node with the URI klamm://CLUSTER/{role}/{node_id}, but names {named}; create it with "
        f"`klamm certs node {node_id} HOST`, or correct node.id"
    )


class Rule(NamedTuple):
    """The callers that may make a call."""

    roles: frozenset[NodeRole]
    """The caller must have one of them. Empty: whoever has a certificate that this node trusts."""
    claimed_id: Callable[[Any], int | None] = lambda _: None
    """The id in whose name a message speaks. None: in nobody's. The caller's certificate must have it."""


NOBODY: Final = -1
"""In place of an id: no certificate is good for this message."""

COMMANDS_OF_BROKERS: Final = frozenset(
    {
        "register_broker",
        "broker_file",
        "controlled_shutdown",
        "alter_partition",
        "allocate_producer_ids",
        "replica_failed",
        "replica_conflict",
        "complete_reassignments",
        "commit_remote_log",
        "claim_round",
        "set_bucket_marker",
    }
)
"""A broker sends these for itself, and names itself in them."""
COMMANDS_OF_USERS: Final = frozenset(
    {
        "unregister_broker",
        "create_topics",
        "delete_topics",
        "create_partitions",
        "incremental_alter_configs",
        "elect_leaders",
        "alter_partition_reassignments",
        "create_acls",
        "delete_acls",
        "alter_scram_credentials",
        "replace_secret",
        "alter_client_quotas",
        "update_features",
        "set_broker_maintenance",
        "add_controller",
        "remove_controller",
    }
)
"""Any broker passes these on for its clients."""


def _sender(command: Command) -> int | None:
    kind = command.WhichOneof("command")
    if kind in COMMANDS_OF_USERS:
        return None
    if kind in COMMANDS_OF_BROKERS:
        broker_id: int = getattr(command, kind).broker_id
        return broker_id
    return NOBODY


def _broker_id(message: Any) -> int | None:
    broker_id: int = message.broker_id
    return broker_id


def _witness(request: Any) -> int | None:
    """Returns the id of the broker that claims to have seen metadata, if any.

    What a broker says that it has seen can stop the controllers (rule 43).
    """
    return _broker_id(request) if request.HasField("seen") else None


def _sender_id(message: Any) -> int | None:
    sender_id: int = message.sender_id
    return sender_id


HEALTH_CHECK: Final = "/grpc.health.v1.Health/Check"
"""Load balancers and monitoring ask for it, and are neither nodes nor users. `Watch` is not for them: attackers could
use up all call slots with it."""

_BROKER: Final = frozenset({NodeRole.BROKER})
_CONTROLLER: Final = frozenset({NodeRole.CONTROLLER})
_ANY_NODE: Final = _BROKER | _CONTROLLER
_ANYBODY: Final[frozenset[NodeRole]] = frozenset()

RULES: Final[Mapping[str, Rule]] = {
    "/klamm.v1.Forwarding/Forward": Rule(_BROKER),
    "/klamm.v1.Replication/Replicate": Rule(_BROKER, _broker_id),
    "/klamm.v1.Replication/FetchRange": Rule(_BROKER, _broker_id),
    "/klamm.v1.Replication/HighWatermarks": Rule(_BROKER),
    "/klamm.v1.Controller/Submit": Rule(_BROKER, _sender),
    "/klamm.v1.Controller/BrokerSession": Rule(_BROKER, _broker_id),
    "/klamm.v1.Controller/ReportStall": Rule(_BROKER, _broker_id),
    "/klamm.v1.Controller/FollowMetadata": Rule(_BROKER, _broker_id),
    "/klamm.v1.Controller/DescribeQuorum": Rule(_ANY_NODE, _witness),
    "/klamm.v1.Raft/Exchange": Rule(_CONTROLLER, _sender_id),
    "/klamm.v1.Links/Probe": Rule(_ANY_NODE),
    HEALTH_CHECK: Rule(_ANYBODY),
    "/grpc.health.v1.Health/Watch": Rule(_ANY_NODE),
}


class Caller:
    """The other side of one call, as its certificate names it."""

    def __init__(self, names: frozenset[NodeName], cluster: str, rule: Rule, *, is_any_node: bool = False) -> None:
        """Identifies the caller.

        :param is_any_node: it has proved to be a node, but not which one (`node_protection.py`)
        """
        self._is_any_node = is_any_node
        self._names = names
        self._rule = rule
        self._ids = frozenset(name.node_id for name in names if name.cluster == cluster and name.role in rule.roles)

    def why_refused(self) -> str | None:
        """Returns why this side may not make the call at all; None if it may."""
        if self._ids or self._is_any_node or not self._rule.roles:
            return None
        return f"only a {' or '.join(sorted(self._rule.roles))} of this cluster may do this, {self._shown()}"

    def why_message_refused(self, message: Any) -> str | None:
        """Returns why this side may not send this message; None if it may."""
        claimed = self._rule.claimed_id(message)
        if claimed is None or claimed in self._ids:
            return None
        if claimed == NOBODY:
            return "no node may ask for this"
        if self._is_any_node:
            return None
        return f"the message is from {' or '.join(self._rule.roles)} {claimed}, {self._shown()}"

    def _shown(self) -> str:
        return f"and the certificate names {', '.join(sorted(map(str, self._names))) or 'no node'}"
