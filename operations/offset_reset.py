"""Resets the committed offsets of a consumer group, by the rules of `kafka-consumer-groups --reset-offsets`, and the
start offsets of a share group by the same.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from ..client.structs import EARLIEST, LATEST, GroupDescription, OffsetAndMetadata
from ..proto.errors import GroupIdNotFoundError, KafkaError, NonEmptyGroupError, UnknownTopicOrPartitionError
from ..proto.identifiers import TopicPartition
from .offsets import OffsetsByTime, offsets_by_time
from .partitions import Scope, name_of, partitions_of, select_partitions

if TYPE_CHECKING:
    from ..client.admin import Admin

DEAD: Final = "Dead"
"""The state of a group that does not exist, as in Kafka."""
SHARE: Final = "share"
"""The type of a share group."""
WITHOUT_MEMBERS: Final = ("Empty", DEAD)
"""The states of a group that has no members."""


@dataclass(frozen=True, slots=True)
class OffsetReset:
    """Where to reset offsets to. At most one field is set. Without any, offsets only move into the range of the log."""

    timestamp: int | None = None  # EARLIEST, LATEST or ms since 1970
    offset: int | None = None
    shift: int | None = None  # a number of records; negative: back

    @property
    def timestamps(self) -> set[int]:
        """The timestamps whose offsets `new_offset` needs."""
        return {EARLIEST, LATEST} if self.timestamp is None else {EARLIEST, LATEST, self.timestamp}

    @property
    def is_relative(self) -> bool:
        """True if the new offset depends on the committed one."""
        return self.timestamp is None and self.offset is None

    def new_offset(self, partition: TopicPartition, committed: int | None, offsets: OffsetsByTime) -> int | None:
        """Returns the new offset, within the range of the log. None if an offset that it needs is unknown. Pure.

        :raises KafkaError: there is no committed offset to shift
        """
        start, end = offsets.get(EARLIEST), offsets.get(LATEST)
        if start is None or end is None or not self.timestamps <= offsets.keys():
            return None
        if self.timestamp is not None:
            wanted = offsets[self.timestamp]
        elif self.offset is not None:
            wanted = self.offset
        elif committed is None and self.shift is not None:
            raise KafkaError(f"{partition} has no committed offset to shift; use another option, such as --to-earliest")
        else:
            wanted = None if committed is None else committed + (self.shift or 0)
        return end if wanted is None else min(max(wanted, start), end)


class OffsetChange(NamedTuple):
    """What a reset does to one partition. `old_offset` is None if the group has committed none."""

    topic: str
    partition: int
    old_offset: int | None
    new_offset: int


def reset_offsets(
    admin: Admin, group_id: str, scope: Scope | None, reset: OffsetReset, *, execute: bool
) -> list[OffsetChange]:
    """Returns the new offsets, sorted by partition, and with `execute` commits them.

    :param scope: None means all topics in which the group has committed an offset
    :raises NonEmptyGroupError: the group has members
    :raises UnknownTopicOrPartitionError: a partition does not exist, or has no leader
    :raises KafkaError: there is no committed offset to start from
    """
    _check_has_no_members(admin, group_id, is_share_group=False)
    committed = {name: entry.offset for name, entry in admin.list_consumer_group_offsets(group_id).items()}
    partitions = _all_partitions(admin, committed, reset) if scope is None else _partitions_in(admin, scope)
    if not partitions:
        raise KafkaError(f"group {group_id!r} has no committed offsets; choose topics with --topic")
    new = new_offsets(admin, partitions, committed, reset)
    if execute:
        admin.alter_consumer_group_offsets(group_id, {name: OffsetAndMetadata(at) for name, at in new.items()})
    return [OffsetChange(*name, committed.get(name), offset) for name, offset in new.items()]


def reset_start_offsets(
    admin: Admin, group_id: str, scope: Scope | None, reset: OffsetReset, *, execute: bool
) -> list[OffsetChange]:
    """Resets the start offsets of a share group, as `reset_offsets` does for a consumer group.

    It forgets what has become of the records from the new offsets on.
    """
    exists = _check_has_no_members(admin, group_id, is_share_group=True)
    known = admin.list_share_group_offsets(group_id) if exists else {}
    starts = {name: progress.start_offset for name, progress in known.items() if progress.start_offset is not None}
    partitions = _all_partitions(admin, known, reset) if scope is None else _partitions_in(admin, scope)
    if not partitions:
        raise KafkaError(f"queue {group_id!r} reads no topic; choose topics with --topic")
    new = new_offsets(admin, partitions, starts, reset)
    if execute:
        admin.alter_share_group_offsets(group_id, new)
    return [OffsetChange(*name, starts.get(name), offset) for name, offset in new.items()]


def new_offsets(
    admin: Admin, partitions: Collection[TopicPartition], old: Mapping[TopicPartition, int], reset: OffsetReset
) -> dict[TopicPartition, int]:
    """Returns the offsets that a reset leads to, sorted by partition.

    :raises UnknownTopicOrPartitionError: a partition does not exist, or has no leader
    """
    offsets = offsets_by_time(admin, partitions, reset.timestamps)
    targets = {name: reset.new_offset(name, old.get(name), by_time) for name, by_time in sorted(offsets.items())}
    new = {name: offset for name, offset in targets.items() if offset is not None}
    if missing := [str(name) for name in partitions if name not in new]:
        raise UnknownTopicOrPartitionError(f"{', '.join(missing)}: the partition does not exist or has no leader")
    return new


def check_type(group: GroupDescription, *, is_share_group: bool) -> None:
    """Checks that the group has the expected type.

    :raises KafkaError: the group is for the other command, which the message names
    """
    if group.state != DEAD and (group.type == SHARE) != is_share_group:
        command = "groups" if is_share_group else "queues"
        raise KafkaError(f"{group.group_id!r} is a {group.type} group; for these, use `klamm {command}`")


def _check_has_no_members(admin: Admin, group_id: str, *, is_share_group: bool) -> bool:
    """Returns False if there is no such group. The reset then creates it."""
    try:
        group = admin.describe_consumer_groups([group_id])[group_id]
    except GroupIdNotFoundError:
        return False
    check_type(group, is_share_group=is_share_group)
    if group.state not in WITHOUT_MEMBERS:
        message = (
            f"group {group_id!r} is {group.state} and has {len(group.members)} members; stop them first, because they "
            "would overwrite the new offsets"
        )
        if any(member.group_instance_id for member in group.members):
            message += ". A stopped member with a group instance id stays until its session times out"
        raise NonEmptyGroupError(message)
    return group.state != DEAD


def _all_partitions(admin: Admin, known: Collection[TopicPartition], reset: OffsetReset) -> list[TopicPartition]:
    """Returns all partitions of the topics in which a group has offsets.

    A relative reset leaves out those without an offset, because it would skip all their records.
    """
    if reset.is_relative:
        return sorted(known)
    topics = {topic.name: topic for topic in admin.describe_topics()}
    return sorted({*known, *partitions_of({partition.topic for partition in known}, topics)})


def _partitions_in(admin: Admin, scope: Scope) -> list[TopicPartition]:
    described = [partition for topic in admin.describe_topics(scope) for partition in topic.partitions]
    return sorted(map(name_of, select_partitions(described, scope)))
