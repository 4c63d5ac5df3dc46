"""The lag of a consumer group: how many records of each partition are written, but not yet committed as read."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from ...proto.identifiers import TopicPartition
from ..structs import LATEST, GroupDescription, MemberDescription, OffsetAndMetadata
from .offsets import OffsetsByTime, offsets_by_time

if TYPE_CHECKING:
    from ..admin import Admin


class PartitionLag(NamedTuple):
    """The progress of a group in one partition, and the member that reads it. None means unknown, or nobody."""

    topic: str
    partition: int
    current_offset: int | None
    log_end_offset: int | None
    lag: int | None
    member_id: str | None
    host: str | None
    client_id: str | None

    @property
    def topic_partition(self) -> TopicPartition:
        return TopicPartition(self.topic, self.partition)


def group_lag(admin: Admin, group: GroupDescription) -> list[PartitionLag]:
    """Returns the lag in each partition that the group has committed an offset for, or has assigned to a member."""
    committed = admin.list_consumer_group_offsets(group.group_id)
    assigned = (partition for member in group.members for partition in member.assignment)
    return partition_lags(committed, offsets_by_time(admin, {*committed, *assigned}, [LATEST]), group.members)


def partition_lags(
    committed: Mapping[TopicPartition, OffsetAndMetadata],
    offsets: Mapping[TopicPartition, OffsetsByTime],
    members: Iterable[MemberDescription] = (),
) -> list[PartitionLag]:
    """Computes the lag from committed offsets and the LATEST offsets of logs, sorted by partition. Pure."""
    readers = {partition: member for member in members for partition in member.assignment}
    lags = []
    for partition in sorted({*committed, *readers}):
        offset = committed[partition].offset if partition in committed else None
        end = offsets.get(partition, {}).get(LATEST)
        lag = None if offset is None or end is None else max(0, end - offset)
        member = readers.get(partition)
        reader = (None, None, None) if member is None else (member.member_id, member.host, member.client_id)
        lags.append(PartitionLag(*partition, offset, end, lag, *reader))
    return lags
