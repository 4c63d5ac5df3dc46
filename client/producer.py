"""Producer, for threads, and AsyncProducer, for an event loop. Both use the same core."""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from types import TracebackType
from typing import Any, Final, Self, Unpack, cast, override

from ..proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError
from .arguments import ProducerArguments
from .network.closing import outside_cancel_scopes
from .network.loop_thread import loop_thread, running_loop
from .network.waiter import Waiter
from .produce.accumulator import Flush
from .produce.config import producer_config
from .produce.delivery_future import AsyncDeliveryFuture, DeliveryFuture
from .produce.inbox import find_inbox, knows_inbox, to_inbox
from .produce.lifetime import close_core, flush_core, open_core
from .produce.producer_batch import Check
from .produce.producer_core import ProducerCore
from .produce.unawaited import must_be_awaited
from .results.owners import Opener, Owner, acting_owner, called_by_owner, owner_of_context
from .serialization.conversion import refuse_async
from .structs import Headers, RecordMetadata
from .tombstone_check import TombstoneCheck
from .transactions import AsyncTransactionMethods, TransactionMethods, Transactions

_TURN_S: Final = 0.05
"""How long flush() waits for one iteration of the event loop when it has no time left, so that flush(0) can tell
whether everything is done.
"""


class Producer[V = Any, K = Any](TransactionMethods):
    """Sends records. It can be used from several threads. The arguments are kafka-python's; `ProducerArguments`
    has their defaults.

    `send` adds the record to a batch and returns at once. A background thread sends the batches, and retries after
    failures until `delivery_timeout_ms` is over. With acks="all" and idempotence, which are the defaults, an
    acknowledged record is written exactly once and in order, and is not lost if a broker fails.

    A record that fails is logged as a warning. Unless the program asks its future, the next `flush` of the thread or
    task that has sent it raises its error, or else `close` or the end of the `with` block does.

    A signal handler or a finalizer (`__del__`) can interrupt `send` while it holds a lock that the background thread
    needs. If such code calls the client, it gets an IllegalStateError instead of waiting forever. Let it set a flag or
    raise SystemExit instead.

    Example:

        from klamm.client import Producer

        with Producer() as producer:
            sent = producer.send("orders", b"tea", key=b"ann").get()
            print(sent.partition, sent.offset)
    """

    def __init__(self, **arguments: Unpack[ProducerArguments[V, K]]) -> None:
        """Creates a producer, which connects on first use.

        :param arguments: keyword arguments, such as `bootstrap_servers` and `linger_ms`. `ProducerArguments` describes
            each one, with its unit and default.
        :raises KafkaConfigurationError: names the argument that is not valid
        """
        self._config = producer_config(arguments)
        refuse_async(self._config.serializer, "Producer")
        self._serializer = self._config.serializer
        self._closed = False
        self._serializes = self._serializer.converts
        loop_thread().run(self._open(Opener.creating()))

    async def _open(self, opener: Opener) -> None:
        self._thread = loop_thread()
        self._core = open_core(self, self._config, opener, self._thread)
        self._tombstones = TombstoneCheck(self._core)
        self._transactions = Transactions(self._core.transactions)

    def _started(self) -> ProducerCore:
        """Returns the core. In a forked child process, the first call replaces that of the parent."""
        # With the same transactional id, the children would fence each other.
        if self._core.is_inherited and self._config.transactional_id is None and not self._closed:
            loop_thread().run(self._open_after_fork())
        return self._core

    async def _open_after_fork(self) -> None:
        if self._core.is_inherited:  # another thread may have been quicker
            await self._open(self._core.ledger.opener)

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
    ) -> DeliveryFuture:
        """Adds a record to a batch, which is sent in the background.

        It does not wait until the record is written. It can block for up to `max_block_ms` if the topic is not known
        yet or the buffer is full.

        :param topic: the name of the topic
        :param value: bytes, or what `value_type` or `value_serializer` accepts. In a compacted topic, a record without
            a value deletes its key.
        :param key: bytes, or what `key_type` or `key_serializer` accepts. By default, records with the same key go to
            the same partition, and those without a key are spread over the partitions.
        :param headers: a list of (name, value) tuples. A name is a string, and a value is bytes or None.
        :param partition: the number of the partition, from 0. By default, the key or the `partitioner` chooses it.
        :param timestamp_ms: the time of the record, in milliseconds since 1970. The default is now.
        :param delay: how long consumers must not get the record, in seconds or as a timedelta, up to 366 days. The
            record gets its partition, offset and timestamp after that time.
        :param at: when the delay ends, as a datetime with a time zone. Give at most one of `partition`, `delay` and
            `at`.
        :return: a future. Its `get()` waits for the `RecordMetadata`, or raises the error of the delivery.
        :raises KafkaTimeoutError: the topic was still unknown, or the buffer still full, after `max_block_ms`
        :raises MessageSizeTooLargeError: the record is larger than `max_request_size` or `buffer_memory`
        :raises KafkaConfigurationError: a tombstone could miss its key, because the compacted topic's keys were placed
            in another way. The first tombstone for a topic waits for this check, unless you name a `partitioner`.
        :raises InvalidTopicError: there is a delay, but the topic is not set up for delays
        :raises IllegalStateError: the producer is not running, or has a `transactional_id` but no open transaction
        :raises KafkaError: an argument is not valid, or the brokers refuse the login or the topic
        """
        core = self._core
        key_bytes: Any = key
        value_bytes: Any = value
        if (
            self._serializes
            or (type(value) is not bytes and value is not None)
            or (key is not None and type(key) is not bytes)
        ):
            if self._serializer.caches_schema_ids and not self._started().knows_cluster:
                self._thread.run(self._core.find_cluster(topic))
            key_bytes, value_bytes, headers = self._serializer.serialize(topic, key, value, headers)
        check = None
        if value_bytes is None and self._tombstones.needs_wait(topic, key_bytes, partition):
            self._started().check_accepts()
            if running_loop() is None:
                self._thread.run(self._tombstones.wait(topic))
            else:  # an event loop must not wait for the check, so the record does
                check = self._tombstones.for_batches
        if delay is not None or at is not None:
            topic, headers, partition = to_inbox(topic, headers, partition, delay, at)
            core = self._started()
            if not knows_inbox(core.cluster, topic):
                core.check_accepts()
                self._thread.run(find_inbox(core.cluster, topic, self._config.max_block_ms))
        future: DeliveryFuture | None = core.try_send(
            topic, value_bytes, key_bytes, headers, partition, timestamp_ms, check
        )
        if future is not None:
            return future
        return self._send_bytes(topic, value_bytes, key_bytes, headers, partition, timestamp_ms, check)

    def _send_bytes(
        self,
        topic: str,
        value: bytes | None = None,
        key: bytes | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        check: Check | None = None,
    ) -> DeliveryFuture:
        """Sends a record as it is, whatever serializers or types the producer has."""
        core = self._started()
        deadline = time.monotonic() + self._config.max_block_ms / 1000
        while (future := core.try_send(topic, value, key, headers, partition, timestamp_ms, check)) is None:
            self._thread.check()
            if self._closed:
                raise IllegalStateError("the producer is closed; create a new one")
            core.check_accepts()
            remaining_s = max(0.0, deadline - time.monotonic())
            if not core.knows(topic):
                self._thread.run(core.wait_for_topic(topic, remaining_s * 1000, limit_ms=self._config.max_block_ms))
            else:
                self._wait_for_memory(deadline)
        return cast("DeliveryFuture", future)

    def _wait_for_memory(self, deadline: float) -> None:
        core = self._core
        waiter = Waiter()
        core.memory_waiters.append(waiter)
        try:
            while core.memory_is_full:
                if not waiter.wait(deadline - time.monotonic()):
                    raise core.memory_error()
        finally:
            core.memory_waiters.remove(waiter)

    def flush(self, timeout: float | None = None) -> None:
        """Sends all records now, and waits until each is acknowledged or has failed and its callbacks have run.

        :param timeout: the longest time to wait, in seconds. By default there is no limit.
        :raises KafkaTimeoutError: the time is over; the remaining records are still being sent
        :raises IllegalStateError: the call would wait forever, as in a callback of the producer
        :raises KafkaError: a record of this thread or task has failed, and the program has not asked its future. For
            the producer's opener, and for a caller that has sent nothing, it can be anybody's record.
        """
        caller = acting_owner()
        try:
            caller.is_flushing = True
            self._flush(timeout)
            _report_in_flush(self._core, caller)
        finally:
            caller.is_flushing = False

    def _flush(self, timeout: float | None) -> None:
        self._started()
        self._thread.check()
        deadline = None if timeout is None else time.monotonic() + timeout
        flush = Flush()
        try:
            for future in self._core.begin_flush(flush):
                remaining = None if deadline is None else max(0.0, deadline - time.monotonic())
                if not future.wait(remaining):
                    raise KafkaTimeoutError(f"flush: some records were not acknowledged within {timeout} s")
            if self._config.acks == 0:
                remaining = None if deadline is None else max(_TURN_S, deadline - time.monotonic())
                self._thread.run(self._core.answered(), remaining)
        finally:
            self._core.end_flush(flush)
        # A finished record may not have been reported to its waiters yet. The event loop does both in one iteration.
        reported = Waiter()
        self._thread.loop.call_soon_threadsafe(reported.wake)
        if not reported.wait(None if deadline is None else max(_TURN_S, deadline - time.monotonic())):
            raise KafkaTimeoutError(f"flush: some callbacks were still running after {timeout} s")

    def partitions_for(self, topic: str, timeout_ms: float | None = None) -> set[int]:
        """Returns the numbers of a topic's partitions.

        :param topic: the name of the topic
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `max_block_ms`.
        :raises KafkaTimeoutError: the topic is unknown after `timeout_ms`
        :raises KafkaError: the brokers refuse the login or the topic
        """
        if not self._started().knows(topic):
            timeout_ms = self._config.max_block_ms if timeout_ms is None else timeout_ms
            self._thread.run(self._core.wait_for_topic(topic, timeout_ms))
        return self._core.partitions_for(topic) or set()

    def bootstrap_connected(self) -> bool:
        """Returns True if a broker responds."""
        core = self._started()
        try:
            self._thread.run(core.cluster.refresh())
        except KafkaError:
            return False
        return True

    def close(self, timeout: float | None = None) -> None:
        """Sends the remaining records and stops. An open transaction is aborted.

        :param timeout: the longest time to wait, in seconds. Records that are not acknowledged by then fail. By
            default, it waits for the outcome of every record.
        :raises KafkaError: a record has failed for another reason, and the program has not asked its future. The
            producer is closed.
        """
        if self._close(timeout):
            _report_in_close(self._core, acting_owner())

    def _close(self, timeout: float | None) -> bool:
        """Returns the result of `close_core`."""
        has_unreported = False
        if not self._core.closed:
            self._thread.check()
            self._core.refuse()
            has_unreported = self._thread.run(close_core(self._core, timeout))
        self._closed = True
        return has_unreported

    def __enter__(self) -> Self:
        self._core.ledger.opener = Opener.calling()
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._close(None)
        if exc is None:
            self._core.ledger.raise_unreported(acting_owner())


class AsyncProducer[V = Any, K = Any](AsyncTransactionMethods):
    """A producer for asyncio. It can be created anywhere, and is started and used on one event loop. Its names follow
    aiokafka.

    Example:

        import asyncio
        from klamm.client import AsyncProducer

        async def main():
            async with AsyncProducer() as producer:
                sent = await producer.send_and_wait("orders", b"tea", key=b"ann")
                print(sent.partition, sent.offset)

        asyncio.run(main())
    """

    def __init__(self, **arguments: Unpack[ProducerArguments[V, K]]) -> None:
        """Creates a producer, without connecting yet.

        :param arguments: keyword arguments, such as `bootstrap_servers` and `linger_ms`. `ProducerArguments` describes
            each one, with its unit and default.
        :raises KafkaConfigurationError: names the argument that is not valid
        """
        self._config = producer_config(arguments)
        self._serializer = self._config.serializer
        self._serializes = self._serializer.converts
        self._core: ProducerCore | None = None
        self._transactions: Transactions | None = None
        # While a concurrent service uses the producer, this gets the serialized records in place of `_append`.
        self._route: Callable[..., Awaitable[AsyncDeliveryFuture]] | None = None

    async def start(self) -> None:
        """Starts the producer on the running event loop. After `stop`, it starts again, also on another loop.

        With a `transactional_id`, it takes over from earlier producers, as `init_transactions` does. If that fails,
        the first transaction tries again or raises the error.
        """
        if self._core is None or self._core.ends or self._core.loop.is_closed():
            self._core = open_core(self, self._config, Opener.calling())
            self._tombstones = TombstoneCheck(self._core)
            self._transactions = Transactions(self._core.transactions)
            try:
                await self._transactions.try_to_initialize()
            except asyncio.CancelledError:
                await self.close(0)  # `async with` would not close it
                raise

    @must_be_awaited
    async def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
    ) -> AsyncDeliveryFuture:
        """Adds a record to a batch, which is sent in the background.

        It does not wait until the record is written. It can wait for up to `max_block_ms` if the topic is not known yet
        or the buffer is full.

        :param topic: the name of the topic
        :param value: bytes, or what `value_type` or `value_serializer` accepts. In a compacted topic, a record without
            a value deletes its key.
        :param key: bytes, or what `key_type` or `key_serializer` accepts. By default, records with the same key go to
            the same partition, and those without a key are spread over the partitions.
        :param headers: a list of (name, value) tuples. A name is a string, and a value is bytes or None.
        :param partition: the number of the partition, from 0. By default, the key or the `partitioner` chooses it.
        :param timestamp_ms: the time of the record, in milliseconds since 1970. The default is now.
        :param delay: how long consumers must not get the record, in seconds or as a timedelta, up to 366 days. The
            record gets its partition, offset and timestamp after that time.
        :param at: when the delay ends, as a datetime with a time zone. Give at most one of `partition`, `delay` and
            `at`.
        :return: a future. Awaiting it gives the `RecordMetadata`, or raises the error of the delivery.
        :raises KafkaTimeoutError: the topic was still unknown, or the buffer still full, after `max_block_ms`
        :raises MessageSizeTooLargeError: the record is larger than `max_request_size` or `buffer_memory`
        :raises KafkaConfigurationError: a tombstone could miss its key, because the compacted topic's keys were placed
            in another way. The first tombstone for a topic waits for this check, unless you name a `partitioner`.
        :raises InvalidTopicError: there is a delay, but the topic is not set up for delays
        :raises IllegalStateError: the producer is not running, or has a `transactional_id` but no open transaction
        :raises KafkaError: an argument is not valid, or the brokers refuse the login or the topic
        """
        core = self._started()
        if self._serializer.caches_schema_ids and not core.knows_cluster:
            await core.find_cluster(topic)
        key_bytes: Any = key
        value_bytes: Any = value
        if self._serializer.is_async:
            key_bytes, value_bytes, headers = await self._serializer.serialize_async(topic, key, value, headers)
        elif self._serializes or type(value) is not bytes or (key is not None and type(key) is not bytes):
            key_bytes, value_bytes, headers = self._serializer.serialize(topic, key, value, headers)
        if value_bytes is None and self._tombstones.needs_wait(topic, key_bytes, partition):
            await self._tombstones.wait(topic)
        elif self._tombstones.running:
            await self._tombstones.keep_order(topic)
        if delay is not None or at is not None:
            topic, headers, partition = to_inbox(topic, headers, partition, delay, at)
            if not knows_inbox(core.cluster, topic):
                await find_inbox(core.cluster, topic, self._config.max_block_ms)
        if self._route is None:
            future = core.try_send(topic, value_bytes, key_bytes, headers, partition, timestamp_ms)
            if future is not None:
                return cast("AsyncDeliveryFuture", future)
        return await self._send_bytes(topic, value_bytes, key_bytes, headers, partition, timestamp_ms)

    async def _send_bytes(
        self,
        topic: str,
        value: bytes | None = None,
        key: bytes | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> AsyncDeliveryFuture:
        """Sends a record as it is, whatever serializers or types the producer has."""
        send = self._route or self._append
        return await send(topic, value, key, headers, partition, timestamp_ms)

    async def _append(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Headers | None,
        partition: int | None,
        timestamp_ms: int | None,
    ) -> AsyncDeliveryFuture:
        """Adds a record to a batch, as soon as its topic is known and there is memory for it."""
        core = self._started()
        deadline_ms = core.cluster.clock.monotonic_ms() + self._config.max_block_ms
        while (future := core.try_send(topic, value, key, headers, partition, timestamp_ms)) is None:
            core.check_accepts()
            remaining_ms = max(0, deadline_ms - core.cluster.clock.monotonic_ms())
            if not core.knows(topic):
                await core.wait_for_topic(topic, remaining_ms, limit_ms=self._config.max_block_ms)
            else:
                await core.wait_for_memory(remaining_ms)
        return cast("AsyncDeliveryFuture", future)

    @must_be_awaited
    async def send_and_wait(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
    ) -> RecordMetadata:
        """Sends a record and waits until it is written. It has the same parameters as `AsyncProducer.send`.

        In a service with `concurrency` and transactions, it returns at once, and the offset is -1. The record is
        written when the service commits.

        :return: the partition, offset and timestamp that the record has got
        :raises KafkaError: `send` has refused the record, or its delivery has failed
        """
        return await (await self.send(topic, value, key, headers, partition, timestamp_ms, delay, at))

    @called_by_owner
    async def flush(self, timeout: float | None = None) -> None:
        """Sends all records now, and waits until each is acknowledged or has failed.

        :param timeout: the longest time to wait, in seconds. By default there is no limit.
        :raises KafkaTimeoutError: the time is over; the remaining records are still being sent
        :raises IllegalStateError: the producer is not running
        :raises KafkaError: a record has failed, and the program has not asked its future, as for `Producer.flush`
        """
        core = self._started()
        await flush_core(core, timeout)
        await asyncio.sleep(0)  # the callbacks of the last futures may be scheduled behind this task
        _report_in_flush(core, owner_of_context() or acting_owner())

    async def partitions_for(self, topic: str) -> set[int]:
        """Returns the numbers of a topic's partitions.

        :param topic: the name of the topic
        :raises KafkaTimeoutError: the topic is unknown after `max_block_ms`
        :raises KafkaError: the brokers refuse the login or the topic
        """
        core = self._started()
        if not core.knows(topic):
            await core.wait_for_topic(topic, self._config.max_block_ms)
        return core.partitions_for(topic) or set()

    @called_by_owner
    async def close(self, timeout: float | None = None) -> None:
        """Sends the remaining records and stops. An open transaction is aborted.

        :param timeout: the longest time to wait, in seconds. Records that are not acknowledged by then fail. By
            default, it waits for the outcome of every record.
        :raises KafkaError: a record has failed for another reason, and the program has not asked its future. The
            producer is closed.
        """
        core = self._core
        if core is not None and not core.closed:
            with outside_cancel_scopes():
                has_unreported = await close_core(core, timeout)
            if has_unreported:
                _report_in_close(core, owner_of_context())

    stop = close

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        core = self._core
        if core is None:
            return
        if not core.closed:
            with outside_cancel_scopes():
                await close_core(core, None)
        if exc is None:
            core.ledger.raise_unreported(acting_owner())

    def _started(self) -> ProducerCore:
        if self._core is None:
            raise IllegalStateError("the producer is not started; call `await producer.start()`, or use `async with`")
        if self._core.closed:
            raise IllegalStateError(self._core.closed_reason)
        if self._core.loop.is_closed():
            raise IllegalStateError("the producer's event loop is closed; call `await producer.start()` on this one")
        return self._core

    @override
    def _started_transactions(self) -> Transactions:
        self._started()
        assert self._transactions is not None
        return self._transactions


def mark_internal(producer: Producer[Any, Any] | AsyncProducer[Any, Any]) -> None:
    """Notes that a part of Klamm uses this running producer, and tells the program of every failure itself.

    Its `flush` and `close` then raise no record's error, and the automatic commits of the program ignore it.
    """
    producer._started().is_internal = True


def stop_at_failures(producer: Producer[Any, Any]) -> None:
    """Makes a producer leave no gap: after a record has failed, the later ones of its partition fail too.

    If a broker refuses a batch because of one record, the records before that one are still written. This needs
    idempotence, or only one request in flight.
    """
    producer._started().failures.stop_partitions = True


def _report_in_flush(core: ProducerCore, caller: Owner) -> None:
    # Here and in `close`, the error of a record must not replace an exception that is on its way.
    if core.failures.count and core.reports_failures and sys.exception() is None:
        core.ledger.raise_in_flush(caller)


def _report_in_close(core: ProducerCore, caller: Owner | None) -> None:
    if sys.exception() is None:
        core.ledger.raise_unreported(caller)
