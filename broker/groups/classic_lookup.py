"""Finds or creates the group for a request of the classic protocol, as Kafka's `GroupMetadataManager` does."""

from ...proto.errors import ErrorCode
from ..coordination.ledger import account_of
from .classic.members import size_of, size_without_protocols
from .group import ClassicProtocolGroup, RemovesMembers, Replacement
from .group_request import UNKNOWN_MEMBER_ID, JoinRequest
from .shard import GroupEntry, GroupShard

type Found = tuple[GroupEntry, ClassicProtocolGroup]


def group_of_member(shard: GroupShard, group_id: str) -> Found | None:
    """Finds the group for SyncGroup and Heartbeat.

    None if the group is missing, or does not serve the classic protocol.
    """
    entry = shard.entries.get(group_id)
    if entry is None or (group := entry.machine.classic_protocol) is None:
        return None
    return entry, group


def group_with_members(shard: GroupShard, group_id: str) -> tuple[GroupEntry, RemovesMembers] | None:
    """Finds the group for LeaveGroup.

    None if the group is missing, or of a kind whose members cannot be removed with it.
    """
    entry = shard.entries.get(group_id)
    if entry is None:
        return None
    group = entry.machine
    if group.classic_protocol is not None:  # the usual case; the check of a protocol is slow
        return entry, group.classic_protocol
    return (entry, group) if isinstance(group, RemovesMembers) else None


def group_to_join(shard: GroupShard, request: JoinRequest) -> Found | ErrorCode:
    """Finds the group for JoinGroup. It may be created or change its type for this request."""
    entry_and_group = group_of_member(shard, request.group_id)
    if not _has_room_for(shard, request, None if entry_and_group is None else entry_and_group[1]):
        return ErrorCode.GROUP_MAX_SIZE_REACHED
    if entry_and_group is None:
        return _new_group(shard, request)
    entry, group = entry_and_group
    shard.act_for(entry, request.user)
    replacement = group.replacement_for(request, shard.log.max_batch_bytes, shard.clock.monotonic_ms())
    return entry_and_group if replacement is None else _replace(shard, entry, replacement)


def _has_room_for(shard: GroupShard, request: JoinRequest, group: ClassicProtocolGroup | None) -> bool:
    """Returns True if the user has room for the member's metadata.

    A member may always join again if its metadata are no larger than before.
    """
    before = 0 if group is None else group.metadata_bytes_of(request.member_id, request.group_instance_id)
    more = size_of(request.protocols) - before
    if not before:
        more += size_without_protocols(request)
    return shard.context.members.allows(account_of(request.user), more, request.user)


def _new_group(shard: GroupShard, request: JoinRequest) -> Found | ErrorCode:
    entry = shard.entries.get(request.group_id)
    if entry is not None and not entry.machine.is_replaceable:
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    if request.member_id != UNKNOWN_MEMBER_ID:
        return ErrorCode.UNKNOWN_MEMBER_ID
    group = shard.context.factory.classic(request.group_id)
    if entry is not None:
        shard.act_for(entry, request.user)
        return _replace(shard, entry, Replacement(group, [*entry.machine.tombstones(), group.record()]))
    entry = shard.add_if_room(group, request.user)
    return ErrorCode.GROUP_MAX_SIZE_REACHED if entry is None else (entry, group)


def _replace(shard: GroupShard, entry: GroupEntry, replacement: Replacement) -> Found | ErrorCode:
    error = shard.replace(entry, replacement)
    return (entry, replacement.group) if error is ErrorCode.NONE else error
