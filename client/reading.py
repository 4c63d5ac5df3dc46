"""Reads a range of records from topics, and stops at its end.

The end is reached when the consumer's position is there, not when a certain record was read: the last offsets of a
range may belong to transaction markers or aborted records, or compaction may have removed them.
"""

import re
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Final, Protocol

from ..base.spelling import did_you_mean
from ..proto.errors import KafkaError, OffsetOutOfRangeError, UnknownTopicOrPartitionError
from ..proto.identifiers import TopicPartition
from .record_range import Position, RecordRange
from .structs import EARLIEST, LATEST, ConsumerRecord, OffsetAndMetadata, OffsetAndTimestamp, Partition

if TYPE_CHECKING:
    from .admin import Admin
    from .consumer import Consumer

Offsets = dict[TopicPartition, int]
type _Polled = Mapping[TopicPartition, Sequence[ConsumerRecord]]
type Select = Callable[[list[ConsumerRecord]], list[ConsumerRecord]]

_POLL_MS: Final = 500
POLL_TO_END_MS: Final = 50
"""Short, because a poll that only skips markers returns nothing, and so waits for all of its time."""
_POLL_RECORDS_MAX: Final = 5000
_LOOKUP_RECORDS_MAX: Final = 500


class RangeConsumer(Protocol):
    """The methods of `Consumer` that this module uses. The sources of `klamm.tables` have them too."""

    def topics(self) -> set[str]: ...

    def partitions_for_topic(self, topic: str) -> set[int] | None: ...

    def beginning_offsets(self, partitions: Collection[TopicPartition]) -> Offsets: ...

    def end_offsets(self, partitions: Collection[TopicPartition]) -> Offsets: ...

    def offsets_for_times(
        self, timestamps: Mapping[Partition, int]
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]: ...

    def committed(self, partition: TopicPartition) -> int | OffsetAndMetadata | None: ...

    def assign(self, partitions: Iterable[TopicPartition]) -> None: ...

    def assignment(self) -> set[TopicPartition]: ...

    def unsubscribe(self) -> None: ...

    def seek(self, partition: TopicPartition, offset: int) -> None: ...

    def position(self, partition: TopicPartition) -> int: ...

    def pause(self, *partitions: TopicPartition) -> None: ...

    def paused(self) -> set[TopicPartition]: ...

    def poll(self, timeout_ms: float, max_records: int) -> Mapping[TopicPartition, Sequence[ConsumerRecord]]: ...


class RecordLookup:
    """Reads single records by their offsets. It keeps each partition's last poll, so nearby records need no request."""

    def __init__(self, consumer: RangeConsumer, on_poll_end: Callable[[], object]) -> None:
        """Takes over the consumer's assignment. `on_poll_end` can raise to stop a read."""
        self._consumer = consumer
        self._on_poll_end = on_poll_end
        self._bounds: dict[TopicPartition, range] = {}
        self._polled: dict[TopicPartition, dict[int, ConsumerRecord]] = {}

    def record_at(self, partition: TopicPartition, offset: int) -> ConsumerRecord | None:
        """Returns the record, or None if there is none or it was written after the first look-up in its partition."""
        if partition not in self._bounds:
            self._bounds[partition] = self._read_bounds(partition)
        if offset not in self._bounds[partition]:
            return None
        if offset not in self._polled.get(partition, ()):
            self._polled[partition] = {record.offset: record for record in self._poll_from(partition, offset)}
        return self._polled[partition].get(offset)

    def _read_bounds(self, partition: TopicPartition) -> range:
        if partition.partition not in (self._consumer.partitions_for_topic(partition.topic) or ()):
            return range(0)
        first = self._consumer.beginning_offsets([partition])[partition]
        end = self._consumer.end_offsets([partition])[partition]
        return range(first, end)

    def _poll_from(self, partition: TopicPartition, offset: int) -> Sequence[ConsumerRecord]:
        self._consumer.assign([partition])
        self._consumer.seek(partition, offset)
        while True:
            polled = self._consumer.poll(timeout_ms=POLL_TO_END_MS, max_records=_LOOKUP_RECORDS_MAX)
            self._on_poll_end()
            if polled or self._consumer.position(partition) != offset:
                return polled.get(partition, ())


def topic_pattern(expressions: Sequence[str]) -> re.Pattern[str]:
    """Matches the names that one of the regular expressions matches as a whole.

    :raises ValueError: one is not valid
    """
    try:
        return re.compile("|".join(rf"(?:{re.compile(expression).pattern})\Z" for expression in expressions))
    except re.error as error:
        raise ValueError(f"{' '.join(expressions)!r} is not a valid regular expression: {error.msg}") from None


def matching_topics(admin: Admin, pattern: re.Pattern[str]) -> list[str]:
    """Returns the matching topics, apart from internal ones.

    :raises UnknownTopicOrPartitionError: there is none
    """
    names = (topic.name for topic in admin.describe_topics() if not topic.is_internal)
    if topics := sorted(filter(pattern.match, names)):
        return topics
    raise UnknownTopicOrPartitionError("no topic matches; the expression must match the whole name, as in 'orders.*'")


def partitions_of(consumer: RangeConsumer, topics: Sequence[str], numbers: Collection[int]) -> list[TopicPartition]:
    """Returns these partitions of each topic, or all.

    :raises KafkaError: a topic or a partition does not exist
    """
    partitions = []
    for topic in dict.fromkeys(topics):
        known = consumer.partitions_for_topic(topic)
        if known is None:
            hint = did_you_mean(topic, consumer.topics())
            raise UnknownTopicOrPartitionError(f"topic {topic!r} does not exist{hint}")
        if missing := set(numbers) - known:
            raise KafkaError(f"topic {topic!r} has no partition {min(missing)}; its partitions are 0 to {max(known)}")
        partitions += [TopicPartition(topic, number) for number in sorted(set(numbers) or known)]
    return partitions


def offsets_of_range(
    consumer: RangeConsumer, partitions: Collection[TopicPartition], wanted: RecordRange
) -> tuple[Offsets, Offsets | None]:
    """Returns where a range starts and ends in each partition, within the records that exist now.

    A time stands for the first record that is at least that new, so pass `wanted.to_read` to miss none of a range of
    time. It may read records, and then leaves the consumer without partitions.

    :raises OffsetOutOfRangeError: the range starts at an offset that was deleted
    """
    firsts = consumer.beginning_offsets(partitions)
    if wanted.start.timestamp is None:
        check_start(wanted.start.offset, firsts, "use 'start' in place of the number")
    ends = consumer.end_offsets(partitions)

    def offsets_at(position: Position) -> Offsets:
        if position.timestamp == LATEST:
            return _before_last_records(consumer, -position.offset, firsts, ends)
        if position.timestamp is None:
            offsets = dict.fromkeys(partitions, position.offset)
        elif position.timestamp == EARLIEST:
            offsets = {name: first + position.offset for name, first in firsts.items()}
        else:
            by_time = consumer.offsets_for_times(dict.fromkeys(partitions, position.timestamp))
            offsets = {name: ends[name] if at is None else at.offset for name, at in by_time.items()}
        return {name: max(firsts[name], min(offset, ends[name])) for name, offset in offsets.items()}

    return offsets_at(wanted.start), None if wanted.end is None else offsets_at(wanted.end)


def held_back_from(consumer: Consumer, ends: Offsets) -> Offsets:
    """Returns where an open transaction begins, in each partition in which it has made a range end at `ends`."""
    high_watermarks = consumer.end_offsets(ends, isolation_level="read_uncommitted")
    starts = transaction_starts(consumer, high_watermarks)
    return {partition: start for partition, start in starts.items() if start <= ends[partition]}


def transaction_starts(consumer: Consumer, high_watermarks: Offsets, timeout_ms: float | None = None) -> Offsets:
    """Returns where the first open transaction begins, in each partition that has one below its given offset."""
    stable_offsets = consumer.end_offsets(high_watermarks, timeout_ms)
    return {partition: offset for partition, offset in stable_offsets.items() if offset < high_watermarks[partition]}


def held_back_text(starts: Offsets) -> str:
    """Returns a sentence about the open transactions that begin at these offsets."""
    first = min(starts)
    others = f" ({len(starts)} partitions have one)" if len(starts) > 1 else ""
    return f"An open transaction holds back the records of {first} from offset {starts[first]}{others}."


def check_start(offset: int, firsts: Offsets, advice: str) -> None:
    """Raises `OffsetOutOfRangeError` if the offset was deleted in a partition. `advice` ends its message."""
    for partition, first in sorted(firsts.items()):
        if offset < first:
            raise OffsetOutOfRangeError(
                f"the range starts at offset {offset}, but the records of {partition} before offset {first} were "
                f"deleted; to begin at the oldest record, {advice}"
            )


def _before_last_records(consumer: RangeConsumer, count: int, firsts: Offsets, ends: Offsets) -> Offsets:
    """Returns the offsets of the last `count` records. Not every offset has a record, so this reads back in steps."""
    starts = {name: max(firsts[name], end) for name, end in ends.items()}
    missing = dict.fromkeys(ends, count)
    length = count
    while parts := {name: start for name, start in starts.items() if missing[name] and start > firsts[name]}:
        starts |= {name: max(firsts[name], end - length) for name, end in parts.items()}
        for name, last in _last_offsets(consumer, starts, parts, missing).items():
            missing[name] -= len(last)
            if not missing[name]:
                starts[name] = last[0]
        length *= 4
    return starts


def _last_offsets(
    consumer: RangeConsumer, starts: Offsets, ends: Offsets, counts: Mapping[TopicPartition, int]
) -> dict[TopicPartition, deque[int]]:
    offsets = {name: deque[int](maxlen=counts[name]) for name in ends}
    consumer.assign(ends)
    for name in ends:
        consumer.seek(name, starts[name])
    read_records(
        consumer, ends, lambda record: offsets[TopicPartition(record.topic, record.partition)].append(record.offset)
    )
    consumer.unsubscribe()
    return offsets


def read_records(
    consumer: RangeConsumer,
    ends: Offsets,
    on_record: Callable[[ConsumerRecord], object],
    *,
    on_poll_end: Callable[[], object] = lambda: None,
) -> None:
    """Passes records to `on_record` until each partition is at its end."""
    for records in polls_until(consumer, ends, None):
        for record in records:
            on_record(record)
        on_poll_end()


def polls_until(consumer: RangeConsumer, ends: Offsets, times: range | None) -> Iterator[list[ConsumerRecord]]:
    """Yields the records before the ends that have these timestamps, in a list for each poll. It may be empty."""
    while not _pause_finished(consumer, ends):
        polled = consumer.poll(timeout_ms=POLL_TO_END_MS, max_records=_POLL_RECORDS_MAX)
        yield _in_range(consumer, polled, ends, times)


def read_polls(
    consumer: RangeConsumer,
    ends: Offsets | None,
    on_records: Callable[[list[ConsumerRecord]], object],
    *,
    times: range | None = None,
    select: Select | None = None,
    count_max: int | None = None,
) -> None:
    """Passes on the records of each poll until each partition is at its end, or there were `count_max`; or for ever.

    A list may be empty. If `on_records` raises, the consumer goes back to that list, so a group does not commit it.

    :param times: records with other timestamps are left out
    :param select: returns those of its records that are passed on
    """
    # If records are left out, the last few that are wanted may be far apart.
    takes_all = times is None and select is None
    remaining = count_max
    while remaining != 0 and (ends is None or not _pause_finished(consumer, ends)):
        records_max = min(remaining, _POLL_RECORDS_MAX) if remaining is not None and takes_all else _POLL_RECORDS_MAX
        polled = consumer.poll(timeout_ms=_POLL_MS if ends is None else POLL_TO_END_MS, max_records=records_max)
        try:
            records = _in_range(consumer, polled, ends, times)
            records = (records if select is None else select(records))[:remaining]
            on_records(records)
        except BaseException:
            for partition in polled.keys() & consumer.assignment():
                consumer.seek(partition, polled[partition][0].offset)
            raise
        if remaining is not None:
            remaining -= len(records)


def _in_range(
    consumer: RangeConsumer, polled: _Polled, ends: Offsets | None, times: range | None
) -> list[ConsumerRecord]:
    """Returns the records of a poll that are in the range, and moves the consumer back to those after its ends."""
    kept: list[ConsumerRecord] = []
    for partition, records in polled.items():
        count = len(records) if ends is None else bisect_left(records, ends.get(partition, 0), key=attrgetter("offset"))
        if count < len(records) and partition in consumer.assignment():
            consumer.seek(partition, records[count].offset)  # which may be far after the one before it
        kept += records[:count]
    if times is None:
        return kept
    return [record for record in kept if times.start <= record.timestamp < times.stop]


def _pause_finished(consumer: RangeConsumer, ends: Offsets) -> bool:
    """Stops fetching the partitions that are at their end. Returns True if all are."""
    if assigned := consumer.assignment():
        reading = assigned - consumer.paused()
        finished = [name for name in reading if consumer.position(name) >= ends.get(name, 0)]
        if finished:
            consumer.pause(*finished)
        return len(finished) == len(reading)
    # Not a member yet, or a member without partitions: then wait until the others have committed the end offsets.
    for partition, end in ends.items():
        committed = consumer.committed(partition)
        if end and not (isinstance(committed, int) and committed >= end):
            return False
    return True
