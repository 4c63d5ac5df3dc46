"""`read` and `async_read`, which return a range of a topic, and then end or raise."""

import logging
import time
from collections.abc import AsyncGenerator, Collection, Generator, Iterator
from datetime import date, datetime
from typing import Any, Final, Unpack, override

from ..base.real_time import monotonic_s
from ..proto.errors import KafkaConfigurationError, KafkaTimeoutError, OffsetOutOfRangeError
from .arguments import ConsumerArguments
from .batch_consumer import BatchConsumer
from .consume.config import split_arguments
from .consume.consumer_base import is_receiving
from .consume.fetched_records import Polled
from .consumer_record import ConsumerRecord
from .network.closing import outside_cancel_scopes
from .range_records import AsyncRangeRecords, RangeRecords
from .reading import Offsets, held_back_from, held_back_text, offsets_of_range, partitions_of, polls_until
from .record_range import END, RecordRange, parse_offset_range, range_between
from .serialization.conversion import refuse_async
from .threads import in_thread

logger = logging.getLogger(__name__)

type Range = str | datetime | tuple[datetime | None, datetime | None]

_REFUSED_ARGUMENTS: Final = {
    "group_id": "it commits nothing; to continue where a group left off, use a Consumer with until_end=True",
    "until_end": "it always ends with its range",
    "auto_offset_reset": "offset says where it begins",
    "consumer_timeout_ms": "it ends with its range, and default_api_timeout_ms limits the wait for the brokers",
}


def read[V = Any, K = Any](
    topic: str,
    *,
    offset: Range = ":end",
    partitions: Collection[int] | None = None,
    **arguments: Unpack[ConsumerArguments[V, K]],
) -> RangeRecords[V, K]:
    """Returns an iterator over a range of a topic, by default over all records that it has now.

    A loop over it either gets every record of the range or raises an error. The records of each partition are in
    order, and those of different partitions are mixed. It joins no group and commits nothing. It disconnects when it
    ends, or when you close or drop it. If an open transaction holds records back, it logs a warning.

    After a `BadRecordError`, the same iterator goes on with the next record. After any other error, it never skips one.

    Example:

        from klamm.client import read

        for record in read("orders", offset="@-1h"):
            print(record.key, record.value)

    :param topic: the name of the topic
    :param offset: the range in each partition, as for `klamm consume --offset`, such as "5:7", "-100" or
        "@2026-01-30T00:00Z:1d". A `datetime` is the start of a range of time, and a pair of them its start and end, of
        which either can be None. The range never includes records that are written after the call.
    :param partitions: their numbers; None for all
    :param arguments: keyword arguments, such as `bootstrap_servers` and `value_type`. `ConsumerArguments` describes
        each one. `group_id`, `until_end`, `auto_offset_reset` and `consumer_timeout_ms` are not allowed.
    :raises UnknownTopicOrPartitionError: the topic does not exist
    :raises OffsetOutOfRangeError: the range begins at an offset that was deleted, or loses records while it is read
    :raises KafkaTimeoutError: the brokers have sent nothing for `default_api_timeout_ms`
    :raises BadRecordError: a record of the range cannot be deserialized
    :raises KafkaConfigurationError: names the argument that is not valid
    :raises ValueError: `offset` is not a range
    """
    wanted = _closed_range(offset)
    deserializer, consumer_arguments = split_arguments("read", arguments, _REFUSED_ARGUMENTS)
    try:
        refuse_async(deserializer, "Consumer")
    except KafkaConfigurationError:
        raise KafkaConfigurationError("an async deserializer needs async_read instead of read") from None
    consumer = _RangeConsumer(**consumer_arguments)
    try:
        polls = consumer.begin(topic, partitions, wanted)
    except BaseException:
        consumer.close()
        raise
    return RangeRecords(_then_close(consumer, polls), deserializer)


def async_read[V = Any, K = Any](
    topic: str,
    *,
    offset: Range = ":end",
    partitions: Collection[int] | None = None,
    **arguments: Unpack[ConsumerArguments[V, K]],
) -> AsyncRangeRecords[V, K]:
    """Returns a range of a topic as `read` does, for `async for`. It raises the same errors.

    The range ends at the records that exist when the loop begins.

    Example:

        import asyncio
        from klamm.client import async_read

        async def main():
            async for record in async_read("orders"):
                print(record.key, record.value)

        asyncio.run(main())

    :param topic: the name of the topic
    :param offset: the range in each partition, as for `read`
    :param partitions: their numbers; None for all
    :param arguments: keyword arguments, as for `read`. Deserializers may be async.
    """
    wanted = _closed_range(offset)
    deserializer, consumer_arguments = split_arguments("async_read", arguments, _REFUSED_ARGUMENTS)

    async def polls_in_thread() -> AsyncGenerator[list[ConsumerRecord]]:
        # The blocking consumer waits in a thread, so that one implementation of ranges serves both functions.
        consumer = _RangeConsumer(**consumer_arguments)
        try:
            polls = await in_thread(consumer.begin, topic, partitions, wanted)
            while (records := await in_thread(next, polls, None)) is not None:
                yield records
        finally:
            with outside_cancel_scopes():
                await in_thread(consumer.close)

    return AsyncRangeRecords(polls_in_thread(), deserializer)


def _closed_range(offset: Range) -> RecordRange:
    match offset:
        case datetime():
            return range_between(offset, None)
        case (datetime() | None as start, datetime() | None as end):
            return range_between(start, end)
        case date() | tuple():
            raise ValueError(f"offset must be text, a datetime with a zone, or a pair of them, not {offset!r}")
    wanted = parse_offset_range(str(offset), time.time_ns() // 10**6)
    return wanted._replace(end=wanted.end or END)


def _then_close(consumer: _RangeConsumer, polls: Iterator[list[ConsumerRecord]]) -> Generator[list[ConsumerRecord]]:
    with consumer:
        yield from polls


class _RangeConsumer(BatchConsumer):
    """Reads records that are known to exist, so it raises an error where another consumer would wait or skip."""

    def __init__(self, **arguments: Any) -> None:
        super().__init__(auto_offset_reset="none", **arguments)
        self._stalled_at: Offsets = {}
        self._stalled_s = 0.0  # only the time in polls, because the program may take long for a record

    def begin(self, topic: str, numbers: Collection[int] | None, wanted: RecordRange) -> Iterator[list[ConsumerRecord]]:
        """Looks up the range, and returns an iterator that reads it, with one list for each poll."""
        partitions = partitions_of(self, [topic], numbers or ())
        if numbers is not None and not numbers:
            return iter(())
        starts, ends = offsets_of_range(self, partitions, wanted.to_read)
        assert ends is not None
        if starts_of_open := held_back_from(self, ends):
            advice = 'To read them now, pass isolation_level="read_uncommitted".'
            logger.warning("records_held_back: %s %s", held_back_text(starts_of_open), advice)
        self.assign(partitions)
        for partition, start in starts.items():
            self.seek(partition, start)
        return polls_until(self, ends, wanted.times)

    @override
    def poll(self, timeout_ms: float = 0, max_records: int | None = None) -> Polled:
        began_s = monotonic_s()
        try:
            polled = super().poll(timeout_ms, max_records)
        except OffsetOutOfRangeError as error:
            raise OffsetOutOfRangeError(f"records were deleted before they could be read: {error}") from None
        if polled:
            self._stalled_s = 0.0
        else:
            self._note_empty_poll(monotonic_s() - began_s)
        return polled

    def _note_empty_poll(self, duration_s: float) -> None:
        positions = {partition: self.position(partition) for partition in self.assignment() - self.paused()}
        if positions != self._stalled_at or is_receiving(self):  # a poll that only skips markers is progress too
            self._stalled_at = positions
            self._stalled_s = 0.0
            return
        self._stalled_s += duration_s
        if self._stalled_s * 1000 > self.api_timeout_ms:
            partition, offset = min(positions.items())
            raise KafkaTimeoutError(
                f"the brokers have sent nothing of {partition} from offset {offset} for {self.api_timeout_ms} ms"
            )
