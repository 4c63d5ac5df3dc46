"""Finds or creates the group for a ConsumerGroupHeartbeat (KIP-848), as Kafka's `GroupMetadataManager` does."""

import logging

from ...proto.errors import ErrorCode
from ..coordination.batches import batch_size_bytes
from ..coordination.effects import StateRecord
from .classic.group import ClassicGroup
from .consumer.codec import encoded
from .consumer.group import ConsumerGroup
from .consumer.heartbeat_check import check_request
from .consumer.upgrade import NotUpgradableError, upgrade
from .group_request import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResult
from .modern.membership import JOIN_EPOCH
from .shard import NO_ROOM, GroupEntry, GroupShard

logger = logging.getLogger(__name__)

type Found = tuple[GroupEntry, ConsumerGroup, tuple[StateRecord, ...]]


def group_for_heartbeat(
    shard: GroupShard, request: ConsumerGroupHeartbeatRequest
) -> Found | ConsumerGroupHeartbeatResult:
    """Returns the group and the records to write ahead of its own, or the refusal.

    The records delete the group that a new one replaces, and take over the members of a classic one.
    """
    group_id = request.group_id
    if (entry_and_group := shard.find(group_id, ConsumerGroup)) is not None:
        return *entry_and_group, ()
    refusal = check_request(request, shard.context.config.consumer.assignors)
    if refusal is not None:
        return refusal
    classic = shard.find(group_id, ClassicGroup)
    if request.member_epoch > JOIN_EPOCH and classic is not None:
        # The member was away while the group went back to the classic protocol. Kafka's error makes clients give up.
        # With this one it joins again, and changes the type of the group.
        message = f"Member {request.member_id} is not a member of group {group_id}."
        return ConsumerGroupHeartbeatResult(ErrorCode.UNKNOWN_MEMBER_ID, message)
    if request.member_epoch != JOIN_EPOCH:
        return _not_found(why_no_consumer_group(shard, group_id))
    if classic is not None and not classic[1].is_replaceable:
        return _upgrade(shard, *classic)
    return _new_group(shard, group_id, request.user)


def why_no_consumer_group(shard: GroupShard, group_id: str) -> str:
    """Returns Kafka's message for GROUP_ID_NOT_FOUND."""
    return f"Group {group_id} {'is not a consumer group' if group_id in shard.entries else 'not found'}."


def _new_group(shard: GroupShard, group_id: str, user: str) -> Found | ConsumerGroupHeartbeatResult:
    group = shard.context.factory.consumer(group_id)
    claimed = shard.claim(group, user)
    if claimed is ErrorCode.GROUP_ID_NOT_FOUND:
        return _not_found(why_no_consumer_group(shard, group_id))
    if isinstance(claimed, ErrorCode):
        return ConsumerGroupHeartbeatResult(claimed, NO_ROOM)
    entry, tombstones = claimed
    return entry, group, tombstones


def _upgrade(shard: GroupShard, entry: GroupEntry, classic: ClassicGroup) -> Found | ConsumerGroupHeartbeatResult:
    """Returns a new group with the members of the classic one."""
    config = shard.context.config.consumer
    factory = shard.context.factory
    try:
        if not config.migration_policy.allows_upgrade:
            raise NotUpgradableError("online upgrade is disabled by group.consumer.migration.policy")
        changes = upgrade(classic, factory.topics, config.max_size)
        records = tuple(encoded(change) for change in changes)
        if batch_size_bytes(records) > shard.log.max_batch_bytes:
            raise NotUpgradableError("its members do not fit into one record batch")
    except NotUpgradableError as error:
        logger.info("group_not_upgraded group=%s reason=%s", entry.key, error)
        return _not_found(f"Cannot upgrade classic group {entry.key} to consumer group because {error}.")
    group = factory.consumer(entry.key)
    for change in changes:
        group.replay(change.key, change.value)
    return entry, group, (*classic.tombstones(), *records)


def _not_found(message: str) -> ConsumerGroupHeartbeatResult:
    return ConsumerGroupHeartbeatResult(ErrorCode.GROUP_ID_NOT_FOUND, message)
