"""The `RecordSource` on Klamm's SDK, and the loop that reads ranges of offsets from any source."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any, Final, override

import pyarrow as pa
import pyarrow.compute as pc

from ..client import Admin, ConfigResource, ConfigResourceType, ConsumerRebalanceListener
from ..client.admin.records import removal_marks
from ..client.arguments import CommonArguments
from ..client.batch_consumer import BatchConsumer
from ..client.consume.consumer_base import is_receiving
from ..client.consume.fetched_records import Polled
from ..client.process import without_collector
from ..client.reading import POLL_TO_END_MS, Offsets
from ..client.strategies.assignors import AssignableMember, PartitionCounts
from ..client.strategies.sticky_assignor import StickyPartitionAssignor
from ..client.structs import ConsumerRecord, OffsetAndMetadata, OffsetAndTimestamp, Partition
from ..compiled import is_compiled
from ..proto.errors import KafkaTimeoutError, NotLeaderOrFollowerError, OffsetOutOfRangeError
from ..proto.identifiers import TopicPartition
from ..proto.restores import Restore
from .interfaces import RecordSource
from .raw import from_lists
from .raw_reader import RawReader

_DEFAULTS: Final[dict[str, Any]] = {"max_poll_records": 20_000}
_FIXED: Final[dict[str, Any]] = {
    "isolation_level": "read_committed",
    "auto_offset_reset": "none",
    "enable_auto_commit": False,
}

type Ranges = dict[TopicPartition, tuple[int, int]]
"""For each partition, the first offset and the one after the last."""


class Source(AbstractContextManager["Source"]):
    """The `RecordSource` on Klamm's SDK. It takes the arguments of `Consumer`."""

    def __init__(self, **arguments: Any) -> None:
        self._consumer = BatchConsumer(**(_DEFAULTS | arguments | _FIXED))
        self._admin_arguments = {name: arguments[name] for name in arguments.keys() & CommonArguments.__annotations__}
        self.api_timeout_ms = self._consumer.api_timeout_ms

    @override
    def __exit__(self, *exception: Any) -> None:
        self._consumer.__exit__(*exception)

    def is_receiving(self) -> bool:
        return is_receiving(self._consumer)

    def poll_batch(self, timeout_ms: float) -> pa.RecordBatch | None:
        if not is_compiled():  # aiokafka's codec is then several times faster than the cursor
            return without_collector(partial(_from_records, self._consumer.poll(timeout_ms)))
        reader = self._consumer.poll_into(RawReader, timeout_ms)
        return None if reader is None else reader.record_batch()

    def topic_id(self, topic: str) -> str:
        with Admin(**self._admin_arguments) as admin:
            return str(admin.describe_topics([topic])[0].topic_id)

    def topic_settings(self, topic: str) -> dict[str, str]:
        with Admin(**self._admin_arguments) as admin:
            (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
        return {entry.name: entry.value for entry in entries}

    def topic_restores(self, topic: str) -> tuple[Restore, ...]:
        with Admin(**self._admin_arguments) as admin:
            return admin.describe_topics([topic])[0].restores

    def removal_marks(self, partitions: Collection[TopicPartition]) -> Offsets:
        with Admin(**self._admin_arguments) as admin:
            marks = admin._thread.run(removal_marks(admin._admin, partitions))
        if missing := set(partitions) - marks.keys():
            raise NotLeaderOrFollowerError(f"{min(missing)} has just moved to another broker")
        return marks

    def topics(self) -> set[str]:
        return self._consumer.topics()

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        return self._consumer.partitions_for_topic(topic)

    def beginning_offsets(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._consumer.beginning_offsets(partitions)

    def end_offsets(self, partitions: Collection[TopicPartition]) -> Offsets:
        return self._consumer.end_offsets(partitions)

    def offsets_for_times(self, timestamps: Mapping[Partition, int]) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        return self._consumer.offsets_for_times(timestamps)

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        self._consumer.commit(offsets)

    def committed(self, partition: TopicPartition) -> int | OffsetAndMetadata | None:
        return self._consumer.committed(partition)

    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        self._consumer.assign(partitions)

    def assignment(self) -> set[TopicPartition]:
        return self._consumer.assignment()

    def subscribe(self, topics: Sequence[str], listener: ConsumerRebalanceListener) -> None:
        self._consumer.subscribe(topics, listener=listener)

    def unsubscribe(self) -> None:
        self._consumer.unsubscribe()

    def seek(self, partition: TopicPartition, offset: int) -> None:
        self._consumer.seek(partition, offset)

    def position(self, partition: TopicPartition) -> int:
        return self._consumer.position(partition)

    def pause(self, *partitions: TopicPartition) -> None:
        self._consumer.pause(*partitions)

    def resume(self, *partitions: TopicPartition) -> None:
        self._consumer.resume(*partitions)

    def paused(self) -> set[TopicPartition]:
        return self._consumer.paused()

    def poll(self, timeout_ms: float, max_records: int) -> Mapping[TopicPartition, Sequence[ConsumerRecord]]:
        return self._consumer.poll(timeout_ms, max_records)


class ExclusiveAssignor(StickyPartitionAssignor):
    """Gives all partitions of a topic to one member, which keeps them for as long as it stays in the group."""

    name = "klamm-exclusive"

    @override
    def assign(
        self, partition_counts: PartitionCounts, members: Sequence[AssignableMember]
    ) -> dict[str, list[TopicPartition]]:
        first_partitions = super().assign(dict.fromkeys(partition_counts, 1), members)
        return {
            member_id: [
                TopicPartition(topic, number) for topic, _ in firsts for number in range(partition_counts[topic])
            ]
            for member_id, firsts in first_partitions.items()
        }


def _from_records(polled: Polled) -> pa.RecordBatch | None:
    records = list(chain.from_iterable(polled.values()))
    if not records:
        return None
    fields = ("partition", "offset", "timestamp", "key", "headers", "value")
    columns = [list(map(attrgetter(field), records)) for field in fields]
    return from_lists(*columns)


def length_of(ranges: Ranges) -> int:
    """Returns the number of offsets in these ranges."""
    return sum(max(0, end - start) for start, end in ranges.values())


def read_ranges(
    source: RecordSource, ranges: Ranges, advance: Callable[[int], None] = lambda _: None
) -> Iterator[pa.RecordBatch]:
    """Reads partitions of one topic, each from its first offset to before its second. No batch is empty.

    :param advance: gets the number of offsets that each poll has passed
    :raises OffsetOutOfRangeError: records of a range have been deleted
    :raises KafkaTimeoutError: nothing has arrived for the source's `api_timeout_ms`
    """
    positions = {partition: start for partition, (start, end) in ranges.items() if start < end}
    ends = {partition: end for partition, (_, end) in ranges.items()}
    source.assign(positions)
    for partition, start in positions.items():
        source.seek(partition, start)
    source.resume(*positions)
    deadline = time.monotonic() + source.api_timeout_ms / 1000
    while positions:
        try:
            batch = source.poll_batch(POLL_TO_END_MS)
        except OffsetOutOfRangeError as error:
            raise OffsetOutOfRangeError(f"records were deleted before they could be read: {error}") from None

        reached = {partition: source.position(partition) for partition in positions}
        moved = {partition: offset for partition, offset in reached.items() if offset != positions[partition]}
        advance(sum(min(offset, ends[partition]) - positions[partition] for partition, offset in moved.items()))
        positions |= moved
        for partition, offset in moved.items():
            if offset >= ends[partition]:
                source.pause(partition)
                del positions[partition]
            if offset > ends[partition] and batch is not None:
                batch = _trim_to(batch, partition, ends[partition])
        if batch is not None and batch.num_rows:
            yield batch

        if moved or source.is_receiving():
            deadline = time.monotonic() + source.api_timeout_ms / 1000
        elif time.monotonic() > deadline:
            partition, offset = min(positions.items())
            raise KafkaTimeoutError(
                f"the brokers sent nothing of {partition} from offset {offset} to {ends[partition]}"
            )


def within(times: range | None, batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Yields the records whose timestamps are among these milliseconds, or all for None. No batch is empty."""
    for batch in batches:
        if times is None:
            yield batch
            continue
        times_ms = batch["_timestamp"].cast(pa.int64())
        is_within = pc.and_(pc.greater_equal(times_ms, times.start), pc.less_equal(times_ms, times.stop - 1))
        if is_within.true_count:
            yield batch.filter(is_within)


def _trim_to(batch: pa.RecordBatch, partition: TopicPartition, end: int) -> pa.RecordBatch:
    """Drops the rows of one partition from the offset `end` on."""
    is_elsewhere = pc.not_equal(batch["_partition"], partition.partition)
    return batch.filter(pc.or_(is_elsewhere, pc.less(batch["_offset"], end)))
