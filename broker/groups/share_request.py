"""The requests of members of share groups (KIP-932) and their results, the same for Kafka's protocol and gRPC. Pure."""

from dataclasses import dataclass, field
from typing import Final

from ...proto.errors import ErrorCode
from .group_request import GroupState, Partitions

GATEWAY_RACK: Final = "klamm-gateway"
"""The rack of the gateway's members, which read all partitions of their topics. Share groups have no other use for
racks, and Kafka's record of a member stores one, so the next coordinator recognizes these members too.
"""


@dataclass(frozen=True, slots=True)
class ShareHeartbeatRequest:
    """A field that is None has not changed since the last heartbeat. The member chooses its id."""

    group_id: str
    member_id: str
    member_epoch: int  # 0: join, -1: leave, otherwise that of the last result
    subscribed_topic_names: tuple[str, ...] | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    needs_aliases: bool = False  # it must know its topics before its first partitions: see `topic_aliases.py`
    user: str = field(default="", compare=False)  # whose share of the memory it uses


@dataclass(frozen=True, slots=True)
class ShareHeartbeatResult:
    """`assignment` is None if it has not changed since the member epoch of the request, unless that `needs_aliases`.

    After UNKNOWN_MEMBER_ID or FENCED_MEMBER_EPOCH, the member must join again.
    """

    error: ErrorCode
    message: str = ""
    member_id: str | None = None
    member_epoch: int = 0
    heartbeat_interval_ms: int = 0
    assignment: Partitions | None = None


@dataclass(frozen=True, slots=True)
class DescribedShareMember:
    member_id: str
    rack_id: str | None
    member_epoch: int
    client_id: str
    client_host: str
    subscribed_topic_names: tuple[str, ...]
    assignment: Partitions


@dataclass(frozen=True, slots=True)
class DescribedShareGroup:
    group_id: str
    error: ErrorCode
    message: str = ""
    state: GroupState = GroupState.DEAD
    group_epoch: int = 0
    assignment_epoch: int = 0
    assignor_name: str = ""
    members: tuple[DescribedShareMember, ...] = ()
