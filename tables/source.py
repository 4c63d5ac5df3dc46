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


class Source(Consumer):
    """A consumer that returns columns. It reads committed records, and never resets or commits an offset by itself."""

    def __init__(self, **arguments: Any) -> None:
        fixed = {"isolation_level": "read_committed", "auto_offset_reset": "none", "enable_auto_commit": False}
        super().__init__(**{"max_poll_records": 100_000, **arguments, **fixed})
        self.api_timeout_ms = self._config.default_api_timeout_ms
        self._admin_arguments = {name: arguments[name] for name in arguments.keys() & CommonArguments.__annotations__}

    def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Like `Consumer.position`, without a call to the event loop if the position is known."""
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
        """True if the topic's `cleanup.policy` includes "compact".

        :raises KafkaError: it does not exist
        """
        with Admin(**self._admin_arguments) as admin:
            (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
        return any(entry.name == "cleanup.policy" and "compact" in (entry.value or "") for entry in entries)


def _from_records(polled: Polled) -> pa.RecordBatch | None:
    rows = list(chain.from_iterable(polled.values()))
    names = ("partition", "offset", "timestamp", "key", "headers", "value")
    return from_lists(*(list(map(attrgetter(name), rows)) for name in names)) if rows else None


def read_ranges(
    source: Source, ranges: Ranges, advance: Callable[[int], None] = lambda _: None
) -> Iterator[pa.RecordBatch]:
    """Reads partitions of one topic, each from its first offset to before its second. No batch is empty.

    :param advance: gets the number of offsets that each poll has passed
    :raises OffsetOutOfRangeError: records of a range have been deleted
    :raises KafkaTimeoutError: no partition has advanced for the source's `default_api_timeout_ms`
    """
    positions = {name: start for name, (start, end) in ranges.items() if start < end}
    source.assign(positions)
    for name, start in positions.items():
        source.seek(name, start)
    source.resume(*positions)
    deadline = time.monotonic() + source.api_timeout_ms / 1000
    while positions:
        try:
            batch = source.poll_batch(POLL_TO_END_MS)
        except OffsetOutOfRangeError as error:
            raise OffsetOutOfRangeError(f"records were deleted before they could be read: {error}") from None
        moved = {name: now for name, before in positions.items() if (now := source.position(name)) != before}
        advance(sum(min(now, ranges[name][1]) - positions[name] for name, now in moved.items()))
        positions |= moved
        for name, position in moved.items():
            if position >= (end := ranges[name][1]):
                source.pause(name)
                del positions[name]
                if batch is not None and position > end:
                    batch = batch.filter(
                        pc.or_(pc.not_equal(batch["_partition"], name.partition), pc.less(batch["_offset"], end))
                    )
        if batch is not None and batch.num_rows:
            yield batch
        if moved:
            deadline = time.monotonic() + source.api_timeout_ms / 1000
        elif time.monotonic() > deadline:
            name, position = min(positions.items())
            raise KafkaTimeoutError(f"the brokers sent nothing of {name} from offset {position} to {ranges[name][1]}")
