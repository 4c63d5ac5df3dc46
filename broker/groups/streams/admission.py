"""Decides whether the sender of a StreamsGroupHeartbeat may join, stay in or leave its group, and what that changes.
Pure.

The answers are those of Apache Kafka's GroupMetadataManager, with one exception. Kafka keeps the first topology of a
group forever. Here a member may bring another one if the group has no other member, or only static ones that
have stopped. Test clusters make no such exception.
"""

import logging

from ....proto.errors import ErrorCode
from ..modern.membership import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    LEAVE_FOR_A_WHILE_EPOCH,
    Refused,
    check_holder,
    fenced_epoch,
    unknown_member,
    unreleased_instance,
)
from .change import GroupChange
from .records import CurrentAssignment, MemberMetadata
from .request import StreamsHeartbeatRequest
from .topology import Tasks, Topology

logger = logging.getLogger(__name__)


def admit(
    change: GroupChange, request: StreamsHeartbeatRequest, max_size: int, dead_id: str | None, keeps_topology: bool
) -> Refused | None:
    """Adds to the change what the request says about its member. After a refusal the change must be dropped.

    :param dead_id: a static member that another process may replace although it has not left.
    :param keeps_topology: even an empty group refuses another topology, as in Kafka.
    """
    if request.topology is None:
        refusal = _check_member(change, request)
    else:
        refusal = _take_place(change, request, max_size, dead_id) or _take_topology(
            change, request, request.topology, keeps_topology
        )
    if refusal is not None:
        return refusal
    if request.shutdown_application:
        change.ask_for_shutdown(request.member_id)
    if request.member_epoch >= JOIN_EPOCH:
        change.put(request.member_id, _updated(change.state.members.get(request.member_id), request))
        return None
    if request.member_epoch == LEAVE_EPOCH:
        change.fence([request.member_id])
    else:
        change.leave_for_a_while(request.member_id)
    logger.info(
        "group_member_left group=%s member=%s epoch=%d", request.group_id, request.member_id, request.member_epoch
    )
    return None


def _check_member(change: GroupChange, request: StreamsHeartbeatRequest) -> Refused | None:
    """Checks the sender of any request but a join."""
    state = change.state
    member_id = request.member_id
    instance_id = request.group_instance_id
    if instance_id is not None and (
        refusal := check_holder(state.holder_of(instance_id, member_id), member_id, instance_id)
    ):
        return refusal
    if member_id not in state.members:
        return unknown_member(member_id, state.group_id)
    held = state.current(member_id)
    if request.member_epoch < JOIN_EPOCH or request.member_epoch == held.member_epoch:
        return None
    if request.member_epoch == held.previous_member_epoch < held.member_epoch and _is_within(request.owned, held):
        return None  # the response was lost, and it runs only tasks that it may: send the response again
    return fenced_epoch("streams", request.member_epoch, held.member_epoch)


def _is_within(owned: Tasks | None, held: CurrentAssignment) -> bool:
    return owned is not None and owned.active <= held.active.keys() and owned.standby <= held.standby.union(held.active)


def _take_place(
    change: GroupChange, request: StreamsHeartbeatRequest, max_size: int, dead_id: str | None
) -> Refused | None:
    """Finds a place for a member that joins, or returns the refusal.

    It may always rejoin; a static member may replace one that has gone.
    """
    state = change.state
    member_id = request.member_id
    instance_id = request.group_instance_id
    holder_id = None if instance_id is None else state.holder_of(instance_id, member_id)
    if instance_id is None or holder_id is None:
        if member_id in state.members or len(state.members) < max_size:
            return None
        message = f"The streams group has reached its maximum capacity of {max_size} members."
        return Refused(ErrorCode.GROUP_MAX_SIZE_REACHED, message)
    if holder_id != member_id and member_id in state.members:
        return check_holder(holder_id, member_id, instance_id)
    if state.current(holder_id).member_epoch == LEAVE_FOR_A_WHILE_EPOCH or holder_id == dead_id:
        change.take_over(holder_id, member_id)
    elif holder_id != member_id:
        return unreleased_instance(holder_id, member_id, instance_id)
    return None


def _take_topology(
    change: GroupChange, request: StreamsHeartbeatRequest, topology: Topology, keeps: bool
) -> Refused | None:
    """Takes the topology of a member that joins, or returns the refusal.

    A member with an older epoch of the topology may stay; it is told that its own is stale.
    """
    state = change.state
    if state.exists and topology == state.topology:
        return None
    others = state.members.keys() - {request.member_id}
    if (others or keeps) and topology.epoch < state.topology.epoch:
        return None
    if keeps and state.exists:
        message = f"Topology updates are not supported, as in Kafka. Delete group {state.group_id}, or use another one."
        return Refused(ErrorCode.INVALID_REQUEST, message)
    if any(state.current(member_id).member_epoch != LEAVE_FOR_A_WHILE_EPOCH for member_id in others):
        return Refused(
            ErrorCode.INVALID_REQUEST,
            f"Topology updates are not supported while group {state.group_id} has members with another topology. "
            "Stop all instances of the application, and start the new version when the group is empty.",
        )
    if others:
        change.fence(others)
    change.put_topology(topology)
    return None


def _updated(known: MemberMetadata | None, request: StreamsHeartbeatRequest) -> MemberMetadata:
    """Returns the member with all that the request says about it.

    Its process, endpoint and topology begin with each join.
    """
    member = known or MemberMetadata()
    if request.topology is not None:
        process_id = request.process_id or member.process_id or request.member_id
        member = member._replace(topology_epoch=request.topology.epoch, process_id=process_id, endpoint=None)
        member = member._replace(instance_id=request.group_instance_id or member.instance_id)
    return member._replace(
        client_id=request.client_id,
        client_host=request.client_host,
        rack_id=request.rack_id or member.rack_id,
        rebalance_timeout_ms=(
            member.rebalance_timeout_ms if request.rebalance_timeout_ms is None else request.rebalance_timeout_ms
        ),
        endpoint=request.endpoint or member.endpoint,
        client_tags=member.client_tags if request.client_tags is None else request.client_tags,
    )
