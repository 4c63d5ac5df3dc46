"""Where the undecoded records of a topic come from: Klamm's SDK. `kafka_source.py` imitates it for other brokers."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ..client import Admin, ConfigResource, ConfigResourceType, Consumer
from ..client.arguments import CommonArguments
from ..client.consume.collector import without_collector
from ..client.consume.fetched_records import Polled
from ..client.operations.reading import POLL_TO_END_MS
from ..client.structs import Partition
from ..proto.build_info import IS_COMPILED
from ..proto.errors import KafkaTimeoutError, OffsetOutOfRangeError
from ..proto.identifiers import TopicPartition
from .raw import from_lists
from .raw_reader import RawReader

Ranges = dict[TopicPartition, tuple[int, int]]
"""For each partition, the first offset and the one after the last."""


class Source(Consumer):
    """A consumer that returns columns. It reads committed records, and never resets or commits an offset by itself."""

    def __init__(self, **arguments: Any) -> None:
        fixed = {"isolation_level": "read_committed", "auto_offset_reset": "none", "enable_auto_commit": False}
        super().__init__(**{"max_poll_records": 100_000, **arguments, **fixed})
        self.api_timeout_ms = self._config.default_api_timeout_ms
        self._admin_arguments = {name: arguments[name] for name in arguments.keys() & CommonArguments.__annotations__}

    def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Returns the offset of the next record, without a call to the event loop if it is known."""
        known = self._of_core().of(partition).position
        return super().position(partition, timeout_ms) if known is None else known

    def poll_batch(self, timeout_ms: float) -> pa.RecordBatch | None:
        """Returns the next records with the schema `RAW`, those of each partition in order, or None if none came."""
        if not IS_COMPILED:
            return without_collector(partial(_from_records, self.poll(timeout_ms)))
        fetched = self._of_core().fetched
        readers: list[RawReader] = []

        def new_reader() -> RawReader:
            readers[:] = [RawReader()]  # a poll returns after the first reader that finds records
            return readers[0]

        usual = fetched.new_reader
        fetched.new_reader = new_reader
        try:
            return readers[0].record_batch() if self.poll(timeout_ms) else None
        finally:
            fetched.new_reader = usual

    def topic_id(self, topic: str) -> str:
        """Returns the current id of a topic as a UUID.

        :raises KafkaError: it does not exist
        """
        with Admin(**self._admin_arguments) as admin:
            return str(admin.describe_topics([topic])[0].topic_id)

    def is_compacted(self, topic: str) -> bool:
        """Returns True if the topic's `cleanup.policy` includes "compact".

        :raises KafkaError: it does not exist
        """
        with Admin(**self._admin_arguments) as admin:
            (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
        return any(entry.name == "cleanup.policy" and "compact" in (entry.value or "") for entry in entries)


def _from_records(polled: Polled) -> pa.RecordBatch | None:
    records = list(chain.from_iterable(polled.values()))
    if not records:
        return None
    fields = ("partition", "offset", "timestamp", "key", "headers", "value")
    columns = [list(map(attrgetter(field), records)) for field in fields]
    return from_lists(*columns)


def read_ranges(
    source: Source, ranges: Ranges, advance: Callable[[int], None] = lambda _: None
) -> Iterator[pa.RecordBatch]:
    """Reads partitions of one topic, each from its first offset to before its second. No batch is empty.

    :param advance: gets the number of offsets that each poll has passed
    :raises OffsetOutOfRangeError: records of a range have been deleted
    :raises KafkaTimeoutError: no partition has advanced for the source's `default_api_timeout_ms`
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
                batch = _cut_at(batch, partition, ends[partition])
        if batch is not None and batch.num_rows:
            yield batch

        if moved:
            deadline = time.monotonic() + source.api_timeout_ms / 1000
        elif time.monotonic() > deadline:
            partition, offset = min(positions.items())
            raise KafkaTimeoutError(
                f"the brokers sent nothing of {partition} from offset {offset} to {ends[partition]}"
            )


def _cut_at(batch: pa.RecordBatch, partition: TopicPartition, end: int) -> pa.RecordBatch:
    """Drops the rows of one partition from the offset `end` on."""
    is_elsewhere = pc.not_equal(batch["_partition"], partition.partition)
    return batch.filter(pc.or_(is_elsewhere, pc.less(batch["_offset"], end)))
