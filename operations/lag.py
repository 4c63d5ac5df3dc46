"""The lag of a consumer group: how many records each partition holds that the group has not committed as read."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from ..client.structs import EARLIEST, LATEST, GroupDescription, MemberDescription, OffsetAndMetadata, TopicInfo
from ..proto.identifiers import TopicPartition
from .offsets import OffsetsByTime, offsets_by_time
from .partitions import partitions_of

if TYPE_CHECKING:
    from ..client.admin import Admin

LOG_RANGE: Final = (EARLIEST, LATEST)
"""The timestamps whose offsets `partition_lags` needs."""
_GROUPS_PER_LOOKUP: Final = 500
"""These share one lookup of the logs' offsets. With more, records that arrive after the first group was asked for its
offsets would inflate its lag."""


class PartitionLag(NamedTuple):
    """The progress of a group in one partition, and the member that reads it. None means unknown, or nobody."""

    topic: str
    partition: int
    current_offset: int | None
    log_end_offset: int | None
    lag: int | None
    deleted: int | None  # records after the committed offset that the log no longer has; they are not in `lag`
    member_id: str | None
    host: str | None
    client_id: str | None

    @property
    def topic_partition(self) -> TopicPartition:
        return TopicPartition(self.topic, self.partition)


class GroupProgress(NamedTuple):
    """What a group's coordinator knows about its reading."""

    committed: Mapping[TopicPartition, OffsetAndMetadata]
    members: Sequence[MemberDescription] = ()

    @property
    def topics(self) -> set[str]:
        """The topics in which the group has an offset, and those that its members read."""
        subscribed = {topic for member in self.members for topic in member.topics}
        return subscribed | {partition.topic for partition in (*self.committed, *self.readers)}

    @property
    def readers(self) -> dict[TopicPartition, MemberDescription]:
        return {partition: member for member in self.members for partition in member.assignment}

    def partitions(self, topics: Mapping[str, TopicInfo]) -> list[TopicPartition]:
        """Returns all partitions of the group's topics, sorted.

        A group that fails at the first record of a partition has no offset there, and may have no member either.
        """
        return sorted({*self.committed, *self.readers, *partitions_of(self.topics, topics)})


def group_lags(admin: Admin, groups: Sequence[GroupDescription]) -> dict[str, list[PartitionLag]]:
    """Returns for each group, by its name, the lag in each partition of the topics that it reads."""
    lags: dict[str, list[PartitionLag]] = {}
    for start in range(0, len(groups), _GROUPS_PER_LOOKUP):
        lags |= _lags_together(admin, groups[start : start + _GROUPS_PER_LOOKUP])
    return lags


def _lags_together(admin: Admin, groups: Sequence[GroupDescription]) -> dict[str, list[PartitionLag]]:
    committed = admin.list_offsets_of_groups([group.group_id for group in groups])
    progress = {group.group_id: GroupProgress(committed.get(group.group_id, {}), group.members) for group in groups}
    has_topics = any(group.topics for group in progress.values())
    topics = {topic.name: topic for topic in admin.describe_topics()} if has_topics else {}
    partitions = {name: group.partitions(topics) for name, group in progress.items()}
    wanted = {partition for read in partitions.values() for partition in read}
    described = (partition for topic in topics.values() for partition in topic.partitions)
    offsets = offsets_by_time(admin, wanted, LOG_RANGE, described)
    return {name: partition_lags(progress[name], read, offsets) for name, read in partitions.items()}


def partition_lags(
    progress: GroupProgress, partitions: Iterable[TopicPartition], offsets: Mapping[TopicPartition, OffsetsByTime]
) -> list[PartitionLag]:
    """Computes the lag in these partitions. Without a committed offset, all records of a partition count. Pure."""
    readers = progress.readers
    lags = []
    for partition in partitions:
        offset = progress.committed[partition].offset if partition in progress.committed else None
        start, end = map(offsets.get(partition, {}).get, LOG_RANGE)
        lag = None if start is None or end is None else max(0, end - max(start, offset or 0))
        deleted = None if start is None or offset is None else max(0, start - offset)
        member = readers.get(partition)
        reader = (None, None, None) if member is None else (member.member_id, member.host, member.client_id)
        lags.append(PartitionLag(*partition, offset, end, lag, deleted, *reader))
    return lags


def total_lag(lags: Sequence[PartitionLag]) -> int | None:
    """Returns the sum, or None if a part is unknown or if there are no partitions."""
    known = [partition.lag for partition in lags if partition.lag is not None]
    return sum(known) if lags and len(known) == len(lags) else None
