"""Finds or creates the group for a request of Kafka Streams (KIP-1071), and has it decide."""

from ...proto.errors import ErrorCode
from ..coordination.append_errors import error_of_append
from ..coordination.effects import StateRecord
from .modern.membership import JOIN_EPOCH, Refused, unknown_member
from .shard import NO_ROOM, GroupEntry, GroupShard
from .streams.group import StreamsGroup
from .streams.heartbeat_check import check_request
from .streams.request import DescribedStreamsGroup, StreamsHeartbeatRequest, StreamsHeartbeatResult


async def heartbeat(shard: GroupShard | ErrorCode, request: StreamsHeartbeatRequest) -> StreamsHeartbeatResult:
    """Serves StreamsGroupHeartbeat. `shard` is that of the group, or the reason why this broker has none."""
    if (refusal := check_request(request)) is not None:
        return StreamsHeartbeatResult(*refusal)
    if isinstance(shard, ErrorCode):
        return StreamsHeartbeatResult(shard, shard.message)
    lookup = _group_for(shard, request)
    if isinstance(lookup, Refused):
        return StreamsHeartbeatResult(*lookup)
    entry, group, before = lookup
    shard.act_for(entry, request.user)
    if not shard.context.members.allows(entry.account, group.metadata_growth(request), request.user):
        shard.maybe_forget(entry)
        return StreamsHeartbeatResult(shard.refusal, NO_ROOM)
    return await shard.ask_committed(
        entry, group, lambda ticket, now_ms: group.heartbeat(request, ticket, now_ms, before), StreamsHeartbeatResult
    )


def _group_for(
    shard: GroupShard, request: StreamsHeartbeatRequest
) -> tuple[GroupEntry, StreamsGroup, tuple[StateRecord, ...]] | Refused:
    """Returns the group, and the tombstones of the empty group of another type that it replaces."""
    group_id = request.group_id
    if (entry_and_group := shard.find(group_id, StreamsGroup)) is not None:
        return *entry_and_group, ()
    if request.member_epoch != JOIN_EPOCH:
        # The group was deleted while the member was away. With Kafka's GROUP_ID_NOT_FOUND it would give up.
        return unknown_member(request.member_id, group_id)
    group = shard.context.factory.streams(group_id)
    claimed = shard.claim(group, request.user)
    if claimed is ErrorCode.GROUP_ID_NOT_FOUND:
        return Refused(claimed, f"Group {group_id} is not a streams group, and cannot become one while it is in use.")
    if isinstance(claimed, ErrorCode):
        return Refused(claimed, NO_ROOM)
    return claimed[0], group, claimed[1]


async def describe(shard: GroupShard | ErrorCode, group_id: str) -> DescribedStreamsGroup:
    """Shows only what every replica in sync has."""
    if isinstance(shard, ErrorCode):
        return DescribedStreamsGroup(group_id, shard)
    entry_and_group = shard.find(group_id, StreamsGroup)
    if entry_and_group is None:
        why = "is not a streams group" if group_id in shard.entries else "not found"
        return DescribedStreamsGroup(group_id, ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} {why}.")
    entry, group = entry_and_group
    described = group.described_streams_group()
    error = await shard.committed_through(entry.last_end_offset)
    return described if error is ErrorCode.NONE else DescribedStreamsGroup(group_id, error_of_append(error))
