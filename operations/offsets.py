"""Looks up where logs start and end, and which offset they had at a time. Lag and offset resets are computed from it.

Only a leader knows the offsets of its partition, and a request for a partition without one waits until it times out. So
such partitions are never asked for.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

from ..client.structs import EARLIEST, LATEST, OffsetAndTimestamp, PartitionInfo
from ..proto.identifiers import TopicPartition
from .partitions import all_partitions, name_of

if TYPE_CHECKING:
    from ..client.admin import Admin, AsyncAdmin

OffsetsByTime = Mapping[int, int | None]
"""The offsets of one partition by timestamp: EARLIEST, LATEST or ms since 1970.

None means that no record is that new. A missing timestamp means that the offset is unknown.
"""


def offsets_by_time(
    admin: Admin,
    partitions: Collection[TopicPartition],
    timestamps: Collection[int],
    metadata: Iterable[PartitionInfo] | None = None,
) -> dict[TopicPartition, OffsetsByTime]:
    """Returns the offsets of those of the partitions that exist and have a leader.

    :param metadata: their description, if the caller has it already
    :raises KafkaTimeoutError: a leader does not respond
    """
    if not partitions:
        return {}
    described = all_partitions(admin) if metadata is None else metadata
    led = {name_of(partition) for partition in described if partition.leader is not None}.intersection(partitions)
    return _by_partition(timestamps, [admin.list_offsets(dict.fromkeys(led, at)) for at in timestamps])


def log_ranges(
    admin: Admin, partitions: Iterable[PartitionInfo], within_ms: int
) -> dict[TopicPartition, OffsetsByTime]:
    """Returns where the logs start and end whose leaders answer in time, and leaves out the others."""
    led = [name_of(partition) for partition in partitions if partition.leader is not None]
    ends = admin.list_offsets(dict.fromkeys(led, LATEST), within_ms=within_ms) if led else {}
    starts = admin.list_offsets(dict.fromkeys(ends, EARLIEST), within_ms=within_ms) if ends else {}
    return _by_partition((EARLIEST, LATEST), (starts, ends))


async def offsets_by_time_within(
    admin: AsyncAdmin, led: Collection[TopicPartition], timestamps: Collection[int], within_ms: int
) -> dict[TopicPartition, OffsetsByTime]:
    """Returns the offsets that the leaders of these partitions report in time, and leaves out the others."""
    from ..base.background import (
        run_together,  # here, because it loads asyncio, which the help of commands does not need
    )

    lookups = (admin.list_offsets(dict.fromkeys(led, at), within_ms=within_ms) for at in timestamps)
    return _by_partition(timestamps, await run_together(*lookups))


def _by_partition(
    timestamps: Iterable[int], responses: Iterable[Mapping[TopicPartition, OffsetAndTimestamp | None]]
) -> dict[TopicPartition, OffsetsByTime]:
    by_partition: dict[TopicPartition, dict[int, int | None]] = {}
    for timestamp, response in zip(timestamps, responses, strict=True):
        for partition, entry in response.items():
            by_partition.setdefault(partition, {})[timestamp] = None if entry is None else entry.offset
    return {**by_partition}
