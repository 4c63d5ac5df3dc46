"""Finds records in a topic: from where, with which text, and how much may be read for it."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Any, Final

from ..client import AsyncConsumer, ConsumerRecord
from ..client.arguments import WITH_RETRIES
from ..proto.identifiers import TopicPartition
from .records.contents import Contents, ShownRecord
from .records.field_filter import Condition

BYTES_MAX: Final = 100 * 1024 * 1024
SECONDS_MAX: Final = 15.0
NEWEST_MAX: Final = 100_000
"""How many of each partition's newest records are searched for a text or a field."""
_NEWEST_WITH_HEADER_MAX: Final = 1_000
"""How many are searched for a header. Pages do this unprompted, so it must be quick."""
_READING: Final = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", **WITH_RETRIES}
"""If retention deletes the records being read, a search continues with the rest."""
_POLL_MS: Final = 500
_RECORDS_A_POLL: Final = 500
_DECODED_AT_ONCE: Final = 8
"""A few bytes of a record can become megabytes of text, so the limits are checked after this many."""


@dataclass(frozen=True, slots=True)
class Query:
    """What to look for. All texts are compared without regard to case."""

    topic: str
    partition: int | None = None
    start: str = "newest"  # or "oldest", "offset" or "time", with a number in `at`
    at: int = 0  # an offset, or milliseconds since 1970
    text: str = ""  # in key, value or headers
    without: frozenset[int] = frozenset()  # partitions that are not read
    limit: int = 50
    fields: tuple[Condition, ...] = ()  # of the value
    header: tuple[str, str] | None = None  # a name and its exact text

    def selects(self, record: ShownRecord) -> bool:
        """Returns True if the record has the text, and its value fits all conditions."""
        if self.text and self.text.lower() not in record.searched:
            return False
        if self.header is not None and dict(record.headers).get(self.header[0]) != self.header[1]:
            return False
        data = record.value.data if self.fields and record.value is not None else None
        return all(condition.holds(data) for condition in self.fields)


@dataclass(slots=True)
class Scanned:
    """How far a search has come."""

    records: int = 0
    size_bytes: int = 0
    is_complete: bool = False  # it has read everything up to the end that was there when it began
    leaves_out_older: bool = False  # the search was for the newest records, and older ones were not read or not shown


async def search(
    settings: Mapping[str, Any], query: Query, scanned: Scanned, contents: Contents
) -> AsyncIterator[ShownRecord]:
    """Yields records as they are found, until there are `limit`, or the search has read or taken too much.

    :raises KafkaError: the topic cannot be read
    """
    async with AsyncConsumer(**{**settings, **_READING}) as consumer:
        partitions = await _partitions(consumer, query)
        ends = await consumer.end_offsets(partitions)
        has_skipped = await _seek(consumer, query, partitions, ends)
        scanned.leaves_out_older = has_skipped and query.start == "newest"
        match_count = 0
        newest: list[tuple[int, int, int, ShownRecord]] = []  # a heap, the oldest first
        async with aclosing(_scan(consumer, query.topic, ends, scanned, contents)) as records:
            async for record in records:
                if not query.selects(record):
                    continue
                if query.start == "newest":  # known only when all partitions were read
                    heappush(newest, (record.timestamp, record.offset, record.partition, record))
                    if len(newest) > query.limit:
                        heappop(newest)
                        scanned.leaves_out_older = True
                    continue
                yield record
                match_count += 1
                if match_count >= query.limit:
                    return
        for *_, record in sorted(newest, key=lambda entry: entry[:3]):
            yield record


async def _scan(
    consumer: AsyncConsumer, topic: str, ends: Mapping[TopicPartition, int], scanned: Scanned, contents: Contents
) -> AsyncGenerator[ShownRecord]:
    """Yields all records up to the ends, or until the search has read, decoded or taken too much."""
    until_s = time.monotonic() + SECONDS_MAX

    def may_go_on() -> bool:
        return scanned.size_bytes < BYTES_MAX and time.monotonic() < until_s

    left = {partition for partition, end in ends.items() if await consumer.position(partition) < end}
    while left and may_go_on():
        polled = await consumer.poll(timeout_ms=_POLL_MS, max_records=_RECORDS_A_POLL)
        for some in _pieces(
            [record for name, records in polled.items() for record in records if record.offset < ends[name]]
        ):
            if not may_go_on():
                return
            shown = await contents.show(topic, some)
            scanned.records += len(some)
            scanned.size_bytes += sum(map(_size_bytes, some, shown))
            for record in shown:
                yield record
        for partition in tuple(left):
            if await consumer.position(partition) >= ends[partition]:
                left.discard(partition)
                consumer.pause(partition)
    scanned.is_complete = not left


def _pieces(records: list[ConsumerRecord]) -> Iterator[list[ConsumerRecord]]:
    return (records[start : start + _DECODED_AT_ONCE] for start in range(0, len(records), _DECODED_AT_ONCE))


def _size_bytes(record: ConsumerRecord, shown: ShownRecord) -> int:
    """Returns the size of a record as it was read, plus its size after decoding."""
    read = sum(len(data or b"") for data in (record.key, record.value, *(data for _, data in record.headers)))
    return read + sum(
        len(content.text) for content in (shown.key, shown.value) if content is not None and content.schema
    )


async def tail(settings: Mapping[str, Any], query: Query, contents: Contents) -> AsyncIterator[ShownRecord]:
    """Yields new records as they are written, without an end."""
    async with AsyncConsumer(**{**settings, **_READING}) as consumer:
        partitions = await _partitions(consumer, query)
        await _seek(consumer, Query(query.topic, start="end"), partitions, await consumer.end_offsets(partitions))
        while True:
            polled = await consumer.poll(timeout_ms=_POLL_MS, max_records=_RECORDS_A_POLL)
            for some in _pieces([record for records in polled.values() for record in records]):
                for record in await contents.show(query.topic, some):
                    if query.selects(record):
                        yield record


async def _partitions(consumer: AsyncConsumer, query: Query) -> list[TopicPartition]:
    numbers = await consumer.partitions_for(query.topic) or set()
    if query.partition is not None:
        if query.partition not in numbers:
            raise ValueError(f"{query.topic} has no partition {query.partition}")
        numbers = {query.partition}
    partitions = [TopicPartition(query.topic, number) for number in sorted(numbers - query.without)]
    consumer.assign(partitions)
    return partitions


async def _seek(
    consumer: AsyncConsumer, query: Query, partitions: list[TopicPartition], ends: Mapping[TopicPartition, int]
) -> bool:
    """Moves to the start of the search. Returns True if any partition has records before that position."""
    starts = await consumer.beginning_offsets(partitions)
    by_time = {}
    has_skipped = False
    if query.start == "time":
        by_time = await consumer.offsets_for_times(dict.fromkeys(partitions, query.at))
    for partition in partitions:
        first, end = starts[partition], ends[partition]
        if query.start == "oldest":
            offset = first
        elif query.start == "offset":
            offset = query.at
        elif query.start == "time":
            timed_offset = by_time.get(partition)
            offset = end if timed_offset is None else timed_offset.offset
        elif query.start == "newest":  # a text may be anywhere, so then more is read
            few = _NEWEST_WITH_HEADER_MAX if query.header else query.limit
            offset = end - (NEWEST_MAX if query.text or query.fields else few)
        else:
            offset = end
        consumer.seek(partition, min(max(offset, first), end))
        has_skipped |= min(offset, end) > first
    return has_skipped


def as_dict(record: ShownRecord) -> dict[str, Any]:
    """Returns the record as a dict that can be written as JSON.

    A key or value that is JSON itself becomes a part of it. A repeated header has a list of values.
    """
    headers: dict[str, list[str]] = {}
    for name, text in record.headers:
        headers.setdefault(name, []).append(text)
    return {
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": None if record.key is None else record.key.data,
        "value": None if record.value is None else record.value.data,
        "headers": {name: texts if len(texts) > 1 else texts[0] for name, texts in headers.items()},
    }
