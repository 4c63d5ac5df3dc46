"""Deletes the oldest records of a topic in two steps, so that a user can see what would go.

The plan has exact offsets. Records that are written after it was made are never deleted.
"""

from collections.abc import Sequence, Set
from typing import TYPE_CHECKING, NamedTuple
from uuid import UUID

from ..client.record_range import Position
from ..client.structs import EARLIEST, LATEST, ConfigResource, ConfigResourceType
from ..proto.copy_notes import NOTES
from ..proto.dead_letter_headers import PROGRESS_PREFIX
from ..proto.errors import (
    ErrorCode,
    LeaderNotAvailableError,
    OffsetOutOfRangeError,
    TopicAuthorizationFailedError,
    UnknownTopicIdError,
    error_for,
)
from ..proto.identifiers import TopicPartition
from .offset_reset import SHARE, OffsetReset
from .offsets import offsets_by_time
from .partitions import name_of, select_partitions

if TYPE_CHECKING:
    from ..client.admin import Admin


class Trim(NamedTuple):
    """What happens to one partition: the records from `old_start_offset` to before `new_start_offset` go."""

    topic: str
    partition: int
    old_start_offset: int
    new_start_offset: int
    end_offset: int
    topic_id: UUID

    @property
    def offset_count(self) -> int:
        """How many offsets go. With transactions or compaction, there are fewer records."""
        return self.new_start_offset - self.old_start_offset


def plan_trim(admin: Admin, topic: str, partitions: Set[int], before: Position) -> list[Trim]:
    """Returns what would happen to these partitions, or to all if there are none. Changes nothing.

    :param before: an exact offset, a time, or the end
    :raises UnknownTopicOrPartitionError: the topic or a partition does not exist
    :raises LeaderNotAvailableError: a partition has no leader
    :raises OffsetOutOfRangeError: the offset is after the end of a partition, which may be a typing error
    """
    (info,) = admin.describe_topics([topic])
    described = select_partitions(info.partitions, {topic: partitions})
    target = OffsetReset(offset=before.offset) if before.timestamp is None else OffsetReset(timestamp=before.timestamp)
    names = sorted(map(name_of, described))
    # The end is looked up before the time: if no record is that new, all that were there before are older.
    by_partition = offsets_by_time(admin, names, sorted(target.timestamps), described)
    plan = []
    for name in names:
        offsets = by_partition.get(name, {})
        start = offsets.get(EARLIEST)
        end = offsets.get(LATEST)
        new_start = target.new_offset(name, None, offsets)
        if start is None or end is None or new_start is None:
            raise LeaderNotAvailableError(f"{name} has no leader, so nothing was deleted; `klamm status` says why")
        if before.offset > end:
            raise OffsetOutOfRangeError(
                f"{name} ends at offset {end}, so nothing was deleted; choose partitions with --partition, or use "
                "--offset end"
            )
        plan.append(Trim(name.topic, name.partition, start, new_start, end, info.topic_id))
    return plan


def groups_stopped_by(admin: Admin, plan: Sequence[Trim]) -> list[str]:
    """Returns the consumer groups whose committed offsets would be below the new start of a partition.

    Groups that this user may not describe are left out.

    :raises KafkaError: a coordinator does not respond
    """
    new_starts = {
        TopicPartition(step.topic, step.partition): step.new_start_offset for step in plan if step.offset_count
    }
    if not new_starts:
        return []
    # Queues go on at the new start, and Klamm's tools only keep notes in their offsets.
    names = [
        group.group_id
        for group in admin.list_consumer_groups(complete=True)
        if group.type != SHARE and not group.group_id.startswith((NOTES, PROGRESS_PREFIX))
    ]
    return [
        name
        for name, committed in admin.list_offsets_of_groups(names, list(new_starts)).items()
        if any(entry.offset < new_starts[partition] for partition, entry in committed.items())
    ]


def check_trimmable(admin: Admin, topic: str) -> None:
    """Raises the error that the brokers would respond with, so that a dry run shows it too.

    :raises InvalidTopicError: the topic is internal
    :raises PolicyViolationError: its `cleanup.policy` is only `compact`
    """
    from ..client.admin.records import REASONS  # here, because it imports grpc, and `--help` must stay quick

    (info,) = admin.describe_topics([topic])
    if info.is_internal or _is_only_compacted(admin, topic):
        code = ErrorCode.INVALID_TOPIC_EXCEPTION if info.is_internal else ErrorCode.POLICY_VIOLATION
        raise error_for(code, f"{topic}: {REASONS[code]}")


def _is_only_compacted(admin: Admin, topic: str) -> bool:
    try:
        (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
    except TopicAuthorizationFailedError:
        return False  # a user may delete records without the permission to read settings; the brokers then decide
    policy = next(entry.value for entry in entries if entry.name == "cleanup.policy")
    return "compact" in policy and "delete" not in policy


def trim(admin: Admin, plan: Sequence[Trim]) -> None:
    """Deletes the records.

    :raises UnknownTopicIdError: another topic has taken the name, perhaps while the user was being asked
    :raises KafkaError: as `Admin.delete_records`
    """
    topic_ids = {step.topic: step.topic_id for step in plan}
    for topic in admin.describe_topics(list(topic_ids)):
        if topic.topic_id != topic_ids.get(topic.name, topic.topic_id):
            raise UnknownTopicIdError(f"topic {topic.name} was created again in the meantime, so nothing was deleted")
    admin.delete_records(
        {TopicPartition(step.topic, step.partition): step.new_start_offset for step in plan if step.offset_count}
    )
