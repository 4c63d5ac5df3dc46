"""Finds records in a topic: from where, with which text, and how much may be read for it."""

from __future__ import annotations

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
from ..client.operations.field_filter import Condition
from ..client.operations.reading import check_start
from ..client.operations.record_search import FilterReport, fit_conditions, is_key
from ..client.operations.searched_text import folded
from ..proto.identifiers import TopicPartition
from .merged_reader import MergedReader, size_bytes
from .records.contents import Contents, ShownRecord

BYTES_MAX: Final = 100 * 1024 * 1024
SECONDS_MAX: Final = 15.0
_NEWEST_WITH_HEADER_MAX: Final = 1_000
"""How many of each partition's newest records are searched for a header. Pages do this unprompted, so it is quick."""
READING: Final = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", **WITH_RETRIES}
"""If retention deletes the records being read, a search continues with the rest."""
DECODED_AT_ONCE: Final = 8
"""A few bytes of a record can become megabytes of text, so the limits are checked after this many."""
_STEPS_A_TURN: Final = 32
"""After this many such steps, the requests of other visitors are served."""


@dataclass(frozen=True, slots=True)
class Query:
    """What to look for. It sees a record only after the masks, so it cannot tell anything about what they hide."""

    topic: str
    partition: int | None = None
    start: str = "newest"  # or "oldest", "offset" or "time", with a number in `at`
    at: int = 0  # an offset, or milliseconds since 1970
    before_ms: int | None = None  # only records with an earlier timestamp
    text: str = ""  # in key, value or headers, without regard to case
    key: str | None = None  # exactly
    without: frozenset[int] = frozenset()  # partitions that are not read
    limit: int = 50
    fields: tuple[Condition, ...] = ()  # of the value
    header: tuple[str, str] | None = None  # a name and its exact text

    def has_time(self, timestamp: int) -> bool:
        """Returns True if a record with this timestamp is in the range of time."""
        is_too_old = self.start == "time" and timestamp < self.at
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


async def _matches(
    settings: Mapping[str, Any], query: Query, scanned: Scanned, contents: Contents
) -> AsyncGenerator[ShownRecord]:
    async with AsyncConsumer(**{**settings, **READING}) as consumer:
        offsets = await _offsets(consumer, query, await _partitions(consumer, query))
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
    """Yields the records in the range of time, until the search has read, decoded or taken too much."""
    until_s = time.monotonic() + SECONDS_MAX
    for step in count(1):
        if scanned.size_bytes >= BYTES_MAX or time.monotonic() >= until_s:
            break
        if not (records := await reader.take(DECODED_AT_ONCE, until_s)):
            break
        scanned.size_bytes += sum(map(size_bytes, records))
        in_range = [record for record in records if query.has_time(record.timestamp)]
        for shown in await contents.show(query.topic, in_range):
            scanned.size_bytes += sum(len(part.text) for part in (shown.key, shown.value) if part and part.schema)
            yield shown
        if step % _STEPS_A_TURN == 0:
            await asyncio.sleep(0)
    if not reader.is_at_end:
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
    consumer: AsyncConsumer, query: Query, partitions: list[TopicPartition]
) -> dict[TopicPartition, range]:
    """Returns the offsets to read. They go to the present end, since even the last record may have an old timestamp."""
    starts = await consumer.beginning_offsets(partitions)
    ends = await consumer.end_offsets(partitions)
    if query.start == "offset":
        check_start(query.at, starts, "search from the oldest")
        starts = dict.fromkeys(partitions, query.at)
    elif query.start == "time":
        by_time = await consumer.offsets_for_times(dict.fromkeys(partitions, query.at))
        starts = {name: ends[name] if first is None else first.offset for name, first in by_time.items()}
    return {partition: range(starts[partition], ends[partition]) for partition in partitions}
