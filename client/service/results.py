"""Ties each send of a concurrent service to the call of the handler that makes it.

With a transaction, a result is only checked and held, and is written when its record can be committed. Without one, it
is sent at once, and its call ends when it is stored. Either way, a result that fails is known to belong to its record.
"""

import asyncio
from collections.abc import Iterable
from contextvars import ContextVar
from typing import Final, NamedTuple

from ...proto.errors import IllegalStateError
from ...proto.identifiers import TopicPartition
from ..consumer_record import headers_size
from ..produce.accumulator import Flush
from ..produce.delivery_future import AsyncDeliveryFuture, held_future, shared_its_batch
from ..producer import AsyncProducer
from ..structs import Headers
from .failures import Fault, fault_of

_RESULT_OVERHEAD_BYTES: Final = 200
"""Roughly what the objects for one result take, in addition to its key, value and headers."""


class Result(NamedTuple):
    """A serialized record that a handler has sent. The fields are the arguments of `AsyncProducer._append`."""

    topic: str
    value: bytes | None
    key: bytes | None
    headers: list[tuple[str, bytes | None]]
    partition: int | None
    timestamp_ms: int | None

    @property
    def size_bytes(self) -> int:
        return len(self.key or b"") + len(self.value or b"") + headers_size(self.headers) + _RESULT_OVERHEAD_BYTES


class CallResults:
    """The results of one call. The tasks that the handler starts inherit it."""

    __slots__ = ("held", "router", "sent")

    def __init__(self, router: ResultRouter) -> None:
        self.router = router
        self.held: list[Result] = []
        self.sent: list[tuple[Result, AsyncDeliveryFuture]] = []


_current_results: Final[ContextVar[CallResults | None]] = ContextVar("klamm_call_results", default=None)


class ResultRouter:
    """Receives all sends of the service's producer, from `attach` until `detach`."""

    def __init__(self, producer: AsyncProducer) -> None:
        self._producer = producer
        self._core = producer._started()
        self._sending_alone = asyncio.Lock()

    def attach(self) -> None:
        """Takes over the producer's sends."""
        self._producer._route = self._receive

    def detach(self) -> None:
        """Lets the producer send as usual again."""
        self._producer._route = None

    def collect(self) -> CallResults:
        """Returns the object that collects what the current task sends from now on."""
        results = CallResults(self)
        _current_results.set(results)
        return results

    async def write(self, results: Iterable[Result]) -> None:
        """Adds held results to the open transaction."""
        for result in results:
            await self._producer._append(*result)

    async def await_stored(self, results: CallResults) -> bool:
        """Waits for the results that were sent at once. Returns True if one had failed only because of another record.

        :raises KafkaError: a result was not stored
        """
        await self._settle([future for _, future in results.sent])
        outcomes = [(result, future, future.exception()) for result, future in results.sent]
        repeated_keys = set()
        for result, future, error in outcomes:
            if error is not None:
                if fault_of(error) is not Fault.RECORD or not shared_its_batch(future):
                    raise error
                repeated_keys.add((result.topic, result.key))  # a broker refuses a whole batch for one invalid record
            # Later results of the key are sent again too, even if they are stored, so that the last one stays the last.
            if (result.topic, result.key) in repeated_keys:
                await self._send_alone(result)
        return bool(repeated_keys)

    async def _receive(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Headers | None,
        partition: int | None,
        timestamp_ms: int | None,
    ) -> AsyncDeliveryFuture:
        results = _current_results.get()
        if results is None or results.router is not self:
            raise IllegalStateError(
                "run cannot tell which record this send belongs to; with concurrency, send only from the handler or "
                "from a task that it starts and awaits, and use another producer for everything else"
            )
        core = self._core
        if not core.knows(topic):
            await core.wait_for_topic(topic, core.config.max_block_ms)
        core.check_record(topic, value, key, headers, partition, timestamp_ms)
        result = Result(topic, value, key, list(headers or ()), partition, timestamp_ms)
        if core.transactions is not None:
            results.held.append(result)
            return held_future(TopicPartition(topic, -1 if partition is None else partition), core.loop)
        if self._sending_alone.locked():
            async with self._sending_alone:
                future = await self._producer._append(*result)
        else:
            future = await self._producer._append(*result)
        results.sent.append((result, future))
        return future

    async def _send_alone(self, result: Result) -> None:
        async with self._sending_alone:
            await self._core.flushed()
            future = await self._producer._append(*result)
            await self._settle([future])
        future.result()

    async def _settle(self, futures: list[AsyncDeliveryFuture]) -> None:
        """Sends without lingering, and waits only for these records."""
        flush = Flush()
        try:
            self._core.begin_flush(flush)
            for future in futures:
                await future.settled()
        finally:
            self._core.end_flush(flush)
