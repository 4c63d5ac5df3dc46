"""Finds or creates the group for the requests of share groups (KIP-932)."""

from ...proto.errors import ErrorCode
from ..coordination.append_errors import error_of_append
from .join_queue import JoinQueue
from .modern.membership import JOIN_EPOCH, LEAVE_EPOCH, Refused
from .shard import NO_ROOM, GroupEntry, GroupShard
from .share.group import ShareGroup
from .share.heartbeat_check import check_request
from .share.state_keeper import StateKeeper
from .share.stored_partitions import NO_STARTS
from .share_request import DescribedShareGroup, ShareHeartbeatRequest, ShareHeartbeatResult


def find_share_group(
    shard: GroupShard, group_id: str, *, create: bool, user: str = ""
) -> tuple[GroupEntry, ShareGroup] | Refused:
    """Finds or creates a share group.

    As in Kafka, a share group takes the id of no other group, even an empty one: its offsets would be lost.

    A new group is forgotten again by `shard.maybe_forget`, unless it has a record by then.
    """
    if (entry_and_group := shard.find(group_id, ShareGroup)) is not None:
        shard.act_for(entry_and_group[0], user)
        return entry_and_group
    if group_id in shard.entries:
        return Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a share group.")
    if not create:
        return Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
    group = shard.context.factory.share(group_id)
    if (entry := shard.add_if_room(group, user)) is None:
        return Refused(ErrorCode.GROUP_MAX_SIZE_REACHED, NO_ROOM)
    return entry, group


async def share_heartbeat(
    shard: GroupShard, keeper: StateKeeper, joins: JoinQueue, request: ShareHeartbeatRequest
) -> ShareHeartbeatResult:
    """Serves ShareGroupHeartbeat.

    A join creates the group. Where it begins in new topics is stored before the member's records, so the response waits
    for that, too.
    """
    if refusal := check_request(request):
        return ShareHeartbeatResult(*refusal)
    names = () if request.member_epoch == LEAVE_EPOCH else request.subscribed_topic_names or ()
    # Once the first member has stored the starts, those behind it need not ask the same leaders again.
    async with joins.first_alone(request.group_id, request.member_epoch):
        await joins.wait(request.group_id, request.member_epoch)
        if error := shard.check():
            return ShareHeartbeatResult(error, error.message)
        starts = await keeper.look_up_starts(shard, request.group_id, names) if names else NO_STARTS
    if error := shard.check():
        return ShareHeartbeatResult(error, error.message)
    entry_and_group = find_share_group(
        shard, request.group_id, create=request.member_epoch == JOIN_EPOCH, user=request.user
    )
    if isinstance(entry_and_group, Refused):
        return ShareHeartbeatResult(*entry_and_group)
    entry, group = entry_and_group
    if names and not group.check_heartbeat(request) and (error := keeper.store_starts(shard, group, names, starts)):
        shard.maybe_forget(entry)
        return ShareHeartbeatResult(error, error.message)
    return await shard.ask_committed(
        entry, group, lambda ticket, now_ms: group.heartbeat(request, ticket, now_ms), ShareHeartbeatResult
    )


async def describe_share_group(shard: GroupShard, group_id: str) -> DescribedShareGroup:
    """Describes a group for ShareGroupDescribe. It shows only what every replica in sync has."""
    entry_and_group = find_share_group(shard, group_id, create=False)
    if isinstance(entry_and_group, Refused):
        return DescribedShareGroup(group_id, *entry_and_group)
    entry, group = entry_and_group
    described = group.described_share_group()
    error = await shard.committed_through(entry.last_end_offset)
    return described if error is ErrorCode.NONE else DescribedShareGroup(group_id, error_of_append(error))
