"""Appends to any partition, exactly once, however often the request must be repeated.

For that the broker is an idempotent producer (KIP-98). Each append has a producer id to itself while it is under way.
So it never waits for the retries of another one, and a leader that has seen the batch recognizes it.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final, NamedTuple

from ...proto.errors import (
    CoordinatorNotAvailableError,
    ErrorCode,
    KafkaError,
    OperationNotAttemptedError,
    OutOfOrderSequenceNumberError,
    RequestTimedOutError,
)
from ...proto.forwarding_pb2 import ForwardedAppend, ForwardedPartition, ForwardedRequest
from ...proto.identifiers import ProducerId, TopicIdPartition
from ...proto.records.batch import HEADER_SIZE, Buffer, parse_header, signed_batch
from ..replication.batches.batch_preparation import in_thread
from ..replication.batches.topic_compression import recompress
from .links import ask
from .routing import ATTEMPT_MS, Retries, Routing

IN_FLIGHT_MAX: Final = 32
"""Concurrent appends to one partition; further ones queue. The partition must remember a producer for each."""
_PARTITIONS_MAX: Final = 10_000
"""The number of partitions for which idle producers are kept."""
_SEQUENCE_MASK: Final = 0x7FFFFFFF
_REFUSED_BEFORE_APPEND: Final = frozenset(
    {
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.CORRUPT_MESSAGE,
    }
)
"""Retriable errors that prove that this attempt has written nothing."""


async def compressed_to_fit(batch: Buffer, bytes_max: int) -> Buffer:
    """Compresses a batch of copies if it is too large: they may have fitted the same limit only that way before."""
    if len(batch) <= bytes_max:
        return batch
    return min(batch, await in_thread(lambda: recompress(bytes(batch), parse_header(batch), "gzip")), key=len)


class _Producer(NamedTuple):
    producer_id: ProducerId
    next_sequence: int


class _Producers:
    """The producers for one partition."""

    def __init__(self) -> None:
        self.idle: list[_Producer] = []
        self.turns = asyncio.Semaphore(IN_FLIGHT_MAX)


class Appends:
    """One per broker."""

    def __init__(self, routing: Routing, new_producer_id: Callable[[], Awaitable[ProducerId]]) -> None:
        self._routing = routing
        self._new_producer_id = new_producer_id
        self._producers: OrderedDict[TopicIdPartition, _Producers] = OrderedDict()  # least recently used first

    async def append(self, partition: TopicIdPartition, batch: Buffer, timeout_ms: int, *, flush: bool = False) -> int:
        """Appends records as `Forwarder.append` describes."""
        producers = self._producers.get(partition) or self._producers.setdefault(partition, _Producers())
        self._producers.move_to_end(partition)
        if len(self._producers) > _PARTITIONS_MAX:
            self._producers.popitem(last=False)
        append = _Append(self._routing, partition, batch, Retries(timeout_ms), flush)
        async with producers.turns:
            if not append.retries.left_ms:
                raise OperationNotAttemptedError("the time was up while earlier appends to the partition waited")
            try:
                return await self._repeat(append, producers.idle)
            except KafkaError as error:
                if append.may_be_written:
                    raise RequestTimedOutError(f"it is not known whether the records were written: {error}") from error
                raise

    async def _repeat(self, append: _Append, idle: list[_Producer]) -> int:
        """Attempts an append, with retries, and returns its base offset.

        A producer whose batch may still be under way is never used again.
        """
        producer = idle.pop() if idle else None
        while True:
            try:
                producer = producer or _Producer(await self._take_producer_id(), 0)
                base_offset = await append.attempt(producer)
            except OutOfOrderSequenceNumberError:
                # The log has lost this producer's earlier batch, in an unclean election. So it lacks this one, too.
                if producer is None or not producer.next_sequence:
                    raise
                producer = None
            except KafkaError as error:
                if not error.retriable and not append.may_be_written and producer is not None:
                    idle.append(producer)
                self._routing.topic_of(append.partition)  # nobody waits for a topic that was deleted
                await append.retries.pause_or_raise(error)
            else:
                sequence = (producer.next_sequence + append.header.record_count) & _SEQUENCE_MASK
                idle.append(_Producer(producer.producer_id, sequence))
                return base_offset

    async def _take_producer_id(self) -> ProducerId:
        try:
            return await self._new_producer_id()
        except KafkaError as error:  # its own code might say that the outcome is unknown
            raise CoordinatorNotAvailableError(f"the controllers have given no producer id: {error}") from error


class _Append:
    """One batch on its way."""

    def __init__(self, routing: Routing, to: TopicIdPartition, batch: Buffer, retries: Retries, flush: bool) -> None:
        self._routing = routing
        self._flush = flush
        self._records = bytes(batch[HEADER_SIZE:])
        self.partition: Final = to
        self.header: Final = parse_header(batch)
        self.retries: Final = retries
        self.may_be_written = False

    async def attempt(self, producer: _Producer) -> int:
        topic = self._routing.topic_of(self.partition)
        number = self.partition.partition
        link = self._routing.to_leader(topic.name, number)
        header = replace(
            self.header, producer_id=producer.producer_id, producer_epoch=0, base_sequence=producer.next_sequence
        )
        attempt = self._routing.timeouts.attempt(self.partition, ATTEMPT_MS)
        timeout_ms = min(self.retries.left_ms, attempt.timeout_ms)
        append = ForwardedAppend(
            partition=ForwardedPartition(topic=topic.name, topic_id=topic.topic_id.bytes, partition=number),
            batch=signed_batch(header, self._records),
            timeout_ms=timeout_ms,
            flush=self._flush,
        )
        try:
            with attempt:
                return (await ask(link, ForwardedRequest(append=append), timeout_ms)).base_offset
        except KafkaError as error:
            is_unforeseen = error.error_code is ErrorCode.UNKNOWN_SERVER_ERROR
            if is_unforeseen or (error.retriable and error.error_code not in _REFUSED_BEFORE_APPEND):
                self.may_be_written = True
            raise
