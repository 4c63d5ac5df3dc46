"""Finds records in a topic: from where, with which text, and how much may be read for it."""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import count
from typing import Any, Final

from ..client import AsyncConsumer
from ..client.arguments import WITH_RETRIES
from ..client.reading import check_start
from ..operations.field_filter import Condition
from ..operations.record_search import FilterReport, fit_conditions, is_key
from ..operations.searched_text import folded
from ..proto.errors import KafkaTimeoutError
from ..proto.identifiers import TopicPartition
from .merged_reader import MergedReader, size_bytes
from .position import Position
from .records.contents import Contents, ShownRecord
from .records.highlighting import readable

BYTES_MAX: Final = 100 * 1024 * 1024
SECONDS_MAX: Final = 15.0
_NEWEST_WITH_HEADER_MAX: Final = 1_000
"""How many of each partition's newest records are searched for a header. Pages do this unprompted, so it is quick."""
_READING: Final = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
"""If retention deletes the records being read, a search continues with the rest."""
_DECODED_AT_ONCE: Final = 8
"""A few bytes of a record can become megabytes of text, so the limits are checked after this many."""
_STEPS_A_TURN: Final = 32
"""After this many such steps, the requests of other visitors are served."""


@dataclass(frozen=True, slots=True)
class Query:
    """What to look for. It sees a record only after the masks, so it cannot tell anything about what they hide."""

    topic: str
    partition: int | None = None
    start: str = "newest"  # reads backwards; or "oldest"
    position: Position | None = None  # reads on from here, and not from the newest or the oldest record
    from_offset: int | None = None
    from_ms: int | None = None
    before_ms: int | None = None  # only records with an earlier timestamp
    text: str = ""  # in key, value or headers, without regard to case
    key: str | None = None  # exactly
    without: frozenset[int] = frozenset()  # partitions that are not read
    limit: int = 50
    fields: tuple[Condition, ...] = ()  # of the value
    header: tuple[str, str] | None = None  # a name and its exact text
    enough_s: float | None = None  # a shorter limit of time, which counts from the first record that is read

    @property
    def missing_partitions(self) -> list[int]:
        """The partitions that the query asks for, but does not read."""
        return sorted(number for number in self.without if self.partition in (None, number))

    def has_time(self, timestamp: int) -> bool:
        """Returns True if a record with this timestamp is in the range of time."""
        is_too_old = self.from_ms is not None and timestamp < self.from_ms
        return not is_too_old and (self.before_ms is None or timestamp < self.before_ms)

    def selects(self, record: ShownRecord, report: FilterReport | None = None) -> bool | None:
        """Returns whether the record matches, or None if a part that decides this could not be read or compared."""
        if self.header is not None and dict(record.headers).get(self.header[0]) != self.header[1]:
            return False
        verdicts = {self._has_key(record), self._has_text(record), self._has_fields(record, report or FilterReport())}
        if False in verdicts:
            return False
        return None if None in verdicts else True

    def _has_key(self, record: ShownRecord) -> bool | None:
        if self.key is None or record.key is None:
            return self.key is None
        if is_key(self.key, record.visible.key, record.key.text if record.key.is_decoded else None):
            return True
        if self.key in (record.key.text, readable(record.key.text)):  # as it is shown, which may be hexadecimal
            return True
        return None if record.key.lacks_decoding else False

    def _has_text(self, record: ShownRecord) -> bool | None:
        if not self.text or folded(self.text) in record.searched:
            return True
        return None if any(content and content.lacks_decoding for content in (record.key, record.value)) else False

    def _has_fields(self, record: ShownRecord, report: FilterReport) -> bool | None:
        if not self.fields:
            return True
        value = record.visible.value
        if record.value is not None and record.value.schema:
            value = record.value.text.encode(errors="backslashreplace")
        (verdict,) = fit_conditions(self.fields, [value], report)
        return verdict if isinstance(verdict, bool) else None


class Limit(Enum):
    """Why a search has left out records."""

    MATCHES = auto()  # there is at least one more than the query's limit
    BYTES = auto()
    TIME = auto()
    DEPTH = auto()  # a search for a header reads only the end of each partition


@dataclass(slots=True)
class Scanned:
    """How far a search has come."""

    records: int = 0
    size_bytes: int = 0
    unsearched: int = 0  # how many of the records could not be decoded or compared, or are not JSON
    filter: FilterReport = field(default_factory=FilterReport)
    limit: Limit | None = None  # None if it has read everything that was there when it began
    deleted: int = 0  # how many offsets after the query's position were deleted before they could be read
    bounds: dict[int, range] = field(default_factory=dict)
    """By partition, the offsets of all pages of this search."""
    began: dict[int, int] = field(default_factory=dict)
    reached: dict[int, int] = field(default_factory=dict)
    """The search has dealt with every record between these offsets and those in `began`."""

    def offsets_before(self, offsets: Mapping[int, int]) -> int:
        """Returns how many offsets within the bounds are older than `began` or `reached`."""
        return sum(offset - self.bounds[partition].start for partition, offset in offsets.items())

    def offsets_after(self, offsets: Mapping[int, int]) -> int:
        """Returns how many offsets within the bounds are newer than `began` or `reached`."""
        return sum(self.bounds[partition].stop - offset for partition, offset in offsets.items())


async def search(
    settings: Mapping[str, Any], query: Query, scanned: Scanned, contents: Contents
) -> AsyncIterator[ShownRecord]:
    """Yields the matches, the oldest first, until there are `limit`, or the search has read or taken too much.

    A search from the newest reads backwards, so that a limit leaves out only older matches.

    :raises KafkaError: the topic cannot be read, or the search starts at an offset that was deleted
    """
    async with aclosing(_matches(settings, query, scanned, contents)) as matches:
        if query.start == "newest":
            for record in reversed([record async for record in matches]):
                yield record
        else:
            async for record in matches:
                yield record


async def read_record(
    settings: Mapping[str, Any], topic: str, partition: int, offset: int, contents: Contents
) -> ShownRecord | None:
    """Returns the record at an offset, or None if there is none.

    Unlike a search, it finds a retry, because a dead letter links to that as its original.

    :raises KafkaError: the partition cannot be read
    """
    name = TopicPartition(topic, partition)
    async with AsyncConsumer(**{**settings, **_READING, **WITH_RETRIES}) as consumer:
        consumer.assign([name])
        if not (await consumer.beginning_offsets([name]))[name] <= offset < (await consumer.end_offsets([name]))[name]:
            return None
        reader = MergedReader(consumer, {name: range(offset, offset + 1)}, backwards=False)
        records = await reader.take(1, time.monotonic() + SECONDS_MAX)
        if not reader.is_at_end:
            raise KafkaTimeoutError(f"{name} could not be read within {SECONDS_MAX:g} seconds")
    return (await contents.show(topic, records))[0] if records else None


async def _matches(
    settings: Mapping[str, Any], query: Query, scanned: Scanned, contents: Contents
) -> AsyncGenerator[ShownRecord]:
    async with AsyncConsumer(**{**settings, **_READING}) as consumer:
        offsets = await _offsets(consumer, query, await _partitions(consumer, query), scanned)
        if query.header is not None and any(len(unread) > _NEWEST_WITH_HEADER_MAX for unread in offsets.values()):
            offsets = {partition: unread[-_NEWEST_WITH_HEADER_MAX:] for partition, unread in offsets.items()}
            scanned.limit = Limit.DEPTH
        reader = MergedReader(consumer, offsets, backwards=query.start == "newest")
        match_count = 0
        async with aclosing(_scan(reader, query, scanned, contents)) as records:
            async for record in records:
                verdict = query.selects(record, scanned.filter)
                if verdict and match_count == query.limit:
                    scanned.limit = Limit.MATCHES
                    return
                scanned.records += 1
                scanned.unsearched += verdict is None
                if verdict:
                    match_count += 1
                    yield record


async def _scan(
    reader: MergedReader, query: Query, scanned: Scanned, contents: Contents
) -> AsyncGenerator[ShownRecord]:
    """Yields the records in the range of time, until the search has read, decoded or taken too much.

    A record counts as reached when the caller asks for the next one.
    """
    until_s = time.monotonic() + SECONDS_MAX
    is_backwards = query.start == "newest"
    for step in count(1):
        if scanned.size_bytes >= BYTES_MAX or time.monotonic() >= until_s:
            break
        if not (records := await reader.take(_DECODED_AT_ONCE, until_s)):
            break
        scanned.size_bytes += sum(map(size_bytes, records))
        in_range = iter(
            await contents.show(query.topic, [record for record in records if query.has_time(record.timestamp)])
        )
        for record in records:
            if query.has_time(record.timestamp):
                shown = next(in_range)
                scanned.size_bytes += sum(len(part.text) for part in (shown.key, shown.value) if part and part.schema)
                yield shown
            scanned.reached[record.partition] = record.offset if is_backwards else record.offset + 1
        if query.enough_s is not None and step == 1:
            until_s = min(until_s, time.monotonic() + query.enough_s)
        if step % _STEPS_A_TURN == 0:
            await asyncio.sleep(0)
    if reader.is_at_end:  # the last offsets may have no records
        scanned.reached = {
            partition: bounds.start if is_backwards else bounds.stop for partition, bounds in scanned.bounds.items()
        }
    else:
        scanned.limit = Limit.BYTES if scanned.size_bytes >= BYTES_MAX else Limit.TIME


async def _partitions(consumer: AsyncConsumer, query: Query) -> list[TopicPartition]:
    numbers = await consumer.partitions_for(query.topic) or set()
    if query.partition is not None:
        if query.partition not in numbers:
            raise ValueError(f"{query.topic} has no partition {query.partition}")
        numbers = {query.partition}
    partitions = [TopicPartition(query.topic, number) for number in sorted(numbers - query.without)]
    consumer.assign(partitions)
    return partitions


async def _offsets(
    consumer: AsyncConsumer, query: Query, partitions: list[TopicPartition], scanned: Scanned
) -> dict[TopicPartition, range]:
    """Returns the offsets to read. They go to the present end, since even the last record may have an old timestamp."""
    firsts = await consumer.beginning_offsets(partitions)
    ends = await consumer.end_offsets(partitions)
    if query.from_offset is not None and query.position is None:
        check_start(query.from_offset, firsts, "leave the offset empty")
    starts = firsts if query.from_ms is None else await _offsets_at(consumer, query.from_ms, ends)
    given = {} if query.position is None else await _offsets_of(consumer, query.position, ends)
    is_backwards = query.start == "newest"
    unread = {}
    for partition, end in ends.items():
        start = min(max(starts[partition], query.from_offset or 0), end)
        began = min(max(given.get(partition, end if is_backwards else start), start), end)
        if partition in given and not is_backwards:
            scanned.deleted += max(0, firsts[partition] - max(given[partition], query.from_offset or 0))
        scanned.bounds[partition.partition] = range(start, end)
        scanned.began[partition.partition] = scanned.reached[partition.partition] = began
        unread[partition] = range(start, began) if is_backwards else range(began, end)
    return unread


async def _offsets_of(
    consumer: AsyncConsumer, position: Position, ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, int]:
    known = {name: offset for name in ends if (offset := position.offset(name.partition)) is not None}
    unknown = {name: end for name, end in ends.items() if name not in known}
    return known | await _offsets_at(consumer, position.time_ms, unknown)


async def _offsets_at(
    consumer: AsyncConsumer, time_ms: int, ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, int]:
    """Returns the offset of each partition's first record from this time on, or else its end."""
    by_time = await consumer.offsets_for_times(dict.fromkeys(ends, time_ms)) if ends else {}
    return {name: ends[name] if first is None else first.offset for name, first in by_time.items()}
