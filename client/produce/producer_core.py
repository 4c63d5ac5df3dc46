"""The code that both producers share: chooses each record's partition, and appends the record to a batch.

`sender.py` sends the batches from an event loop.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from operator import index as as_integer
from threading import get_ident
from typing import Any, Final

from ...proto.errors import (
    ArgumentTypeError,
    ErrorCode,
    IllegalArgumentError,
    IllegalStateError,
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    error_for,
)
from ...proto.identifiers import TopicPartition
from ...proto.records import codec as record_codec
from ...proto.records.batch import HEADER_SIZE
from ...proto.records.codec import NO_HEADERS, RECORD_OVERHEAD_MAX
from ..arguments import REQUEST_SIZE_MAX
from ..network.backoff import client_backoff
from ..network.cluster_client import NEVER_CONNECTED, ClusterClient
from ..network.fork import inherited_client_error
from ..network.locks import interrupt_safe
from ..network.loop_thread import INTERRUPTED, is_mine
from ..network.waiter import Waiter
from ..results.batch_owners import Run
from ..results.ledger import Ledger
from ..results.owners import Opener, Owner, current_owner, loop_of_thread, owner_of_context
from ..results.watch import Pending, ResultWatch
from ..strategies.partitioner import DEFAULT_PARTITIONER, KeyHashes, StickyPartition
from .accumulator import BUSY, Accumulator, Flush, QueueForgottenError
from .config import ProducerConfig
from .delivery_future import AsyncDeliveryFuture, BaseDeliveryFuture, DeliveryFuture, delivery_future
from .failures import Failures
from .partition_queue import PartitionQueue
from .producer_batch import Check, ProducerBatch
from .sender import Sender
from .transaction_manager import TransactionManager

logger = logging.getLogger(__name__)


_BATCH_OVERHEAD_MAX: Final = HEADER_SIZE + RECORD_OVERHEAD_MAX + 15
"""The most bytes that a batch with one record needs in addition to its key, value and headers."""


class _Topic:
    """The cached state for sending to one topic.

    It is replaced when the metadata changes. The old and the new object share `sticky`, so other threads may use that
    through either of them.
    """

    __slots__ = ("available", "partition_count", "queues", "sticky", "sticky_queue", "version")

    def __init__(
        self, queues: list[PartitionQueue], available: list[int], sticky: StickyPartition, version: int
    ) -> None:
        self.queues = queues
        self.partition_count = len(queues)
        self.sticky = sticky
        self.sticky_queue = queues[max(0, sticky.partition)]
        self.version = version  # the version of the metadata cache
        self.available = available

    def choose_partition(self) -> None:
        """Chooses another partition for records without a key."""
        self.sticky.choose(self.partition_count, self.available)
        self.sticky_queue = self.queues[self.sticky.partition]


class ProducerCore:
    """The state of one producer. It must be created on its event loop, but `try_send` can be called from any thread."""

    def __init__(self, config: ProducerConfig, opener: Opener | None = None, *, is_async: bool = False) -> None:
        self.config = config
        self._is_async = is_async
        self.cluster = ClusterClient(config)
        self._cache = self.cluster.cache
        self.memory_waiters: list[Waiter] = []  # threads that wait for memory
        self.closed = False
        self.refuses = False  # True if it accepts no records: between transactions, and when it is closed or closing
        self.closed_reason = "the producer is closed"
        self.ends = False  # True if it will never accept records again
        self.is_inherited = False  # True in a forked child process
        self.loop = asyncio.get_running_loop()
        self._memory_futures: list[asyncio.Future[None]] = []
        self._accumulator = Accumulator(
            batch_size=config.batch_size,
            linger_ms=config.linger_ms,
            memory_bytes_max=config.buffer_memory,
            request_size_max=min(config.max_request_size, REQUEST_SIZE_MAX),
            max_in_flight=config.max_in_flight_requests_per_connection,
            idempotent=config.enable_idempotence,
            new_builder=record_codec.new_builder,
            now_ms=self.cluster.clock.monotonic_ms,
            lock=interrupt_safe(threading.RLock()),
            loop=self.loop,
        )
        self.ledger = Ledger(opener or Opener())
        self.failures = Failures(self.ledger, self._concerns_owners)
        self.runs_service = False
        self.is_internal = False  # True if a part of Klamm uses it, and tells the program of every failure
        self.knows_cluster = False  # True after `find_cluster`
        self.transactions = (
            None
            if config.transactional_id is None
            else TransactionManager(
                config,
                self.cluster,
                self.ledger,
                accept=self._accept,
                flush=self.flushed,
                drop=self._drop,
                is_supervised=lambda: self.is_supervised,
            )
        )
        self._sender = Sender(
            config, self.cluster, self._accumulator, self._on_release, self.transactions, self.failures
        )
        self._topics: dict[str, _Topic] = {}  # each queue in it also belongs to the accumulator
        partitioner = config.partitioner
        self._key_hashes = KeyHashes(partitioner if isinstance(partitioner, str) else DEFAULT_PARTITIONER)
        # Cached, like the next field, because every record needs it.
        self._partitioner = None if isinstance(partitioner, str) else partitioner
        # Subtract 2, because `try_send` counts a missing key or value as -1 bytes.
        self._unchecked_bytes_max = min(config.max_request_size, config.buffer_memory) - _BATCH_OVERHEAD_MAX - 2
        self.cluster.on_change.append(self._on_metadata)
        if self.transactions is not None:
            self._accept(False)  # until a transaction begins

    # --- any thread -----------------------------------------------------------------------------------------------

    def try_send(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Sequence[tuple[str, bytes | None]] | None,
        partition: Any,  # int | None, or another integer type, such as NumPy's
        timestamp_ms: Any,
        check: Check | None = None,
    ) -> Any:
        """Appends a record to a batch, and returns its future, which is awaitable for the asynchronous producer.

        Returns None if the topic must be looked up first (see `wait_for_topic`), or if memory is full.

        :param check: the record waits for it in a separate batch, and the later ones of its partition behind that
        :raises KafkaError: the record is not valid
        """
        # This runs once per record, so it avoids calls, lookups and `with` blocks. A `with` would double the time to
        # take and release the lock. The lock is an RLock because the code must be able to ask whether this thread holds
        # it.
        known = self._topics.get(topic)
        if known is None or known.version != self._cache.version:
            known = self._look_up(topic)
            if known is None:
                return None
        # Without a timestamp, the codec uses the current time.
        if timestamp_ms is not None and type(timestamp_ms) is not int:
            timestamp_ms = int(timestamp_ms + 0)  # refuses text, which int() would accept
        key_size = -1 if key is None else len(key)
        value_size = -1 if value is None else len(value)
        record_headers = NO_HEADERS if not headers else _checked_headers(headers)
        if key_size + value_size > self._unchecked_bytes_max or record_headers:
            check_size(self.config, key, value, record_headers)
        sticky = None
        if partition is not None:
            if not 0 <= (partition := as_integer(partition)) < known.partition_count:
                raise _no_such_partition(topic, partition, known.partition_count)
            queue = known.queues[partition]
        elif self._partitioner is not None:
            queue = known.queues[self._ask_partitioner(self._partitioner, key, known)]
        elif key is not None:
            queue = known.queues[self._key_hashes.partition(key, known.partition_count)]
        else:
            sticky = known.sticky
            queue = known.sticky_queue
        # For an `AsyncProducer`, the user's call has set the owner. A thread that has one needs no call to find it.
        owner = owner_of_context()
        if owner is None or not (self._is_async or (owner.thread == get_ident() and loop_of_thread() is None)):
            owner = current_owner()
        accumulator = self._accumulator
        if accumulator.limit_bytes < 0:
            self._refuse_to_nest()
        lock = accumulator.lock
        try:
            lock.acquire()
            if accumulator.used_bytes < accumulator.limit_bytes:
                accumulator.limit_bytes = BUSY
                if sticky is not None and sticky.bytes_left <= 0:
                    known.choose_partition()
                    queue = known.sticky_queue
                waiting = queue.waiting
                added = None
                if waiting:
                    batch = waiting[-1]
                    builder = batch.builder
                    if builder is not None and batch.check is check:
                        index = batch.record_count
                        if batch.owner is not owner:
                            self._begin_run(batch, index, owner)
                        added = builder.append(index, timestamp_ms, key, value, record_headers)
                if added is not None:
                    size = added.size
                    before = batch.size_bytes
                    after = before + size
                    batch.record_count = index + 1
                    batch.size_bytes = after
                    accumulator.used_bytes += size
                    wake = before < accumulator.batch_size <= after
                else:
                    batch, added = accumulator.begin_batch(queue, timestamp_ms, key, value, record_headers, check)
                    self._begin_run(batch, 0, owner)
                    size = added.size
                    wake = True
                if sticky is not None:
                    sticky.bytes_left -= size
                if wake:
                    # Wake it before releasing the lock. After that, a signal handler could add to this batch and wait
                    # for it, while the sender has not been woken yet.
                    self._sender.wake()
                future: BaseDeliveryFuture = AsyncDeliveryFuture() if self._is_async else DeliveryFuture()
                accumulator.limit_bytes = accumulator.memory_bytes_max
                lock.release()
                future._batch = batch
                future._added = added
                future._key_size = key_size
                future._value_size = value_size
                future._header_size = _header_size(record_headers) if record_headers else -1
                return future
            accumulator.limit_bytes = accumulator.memory_bytes_max  # an interrupted call may have left it at BUSY
            lock.release()
        # Ctrl-C can interrupt any line, for example after the record is appended but before it is counted.
        except BaseException as error:
            try:
                self._recover(queue)
            except BaseException:  # a second signal can follow as soon as the first one was handled
                self._recover(queue)
                raise
            if type(error) is QueueForgottenError:
                return None
            raise
        self.check_accepts()
        return None

    def _begin_run(self, batch: ProducerBatch, index: int, owner: Owner) -> None:
        """Notes that the batch's records from `index` on belong to this owner. Needs the lock."""
        if self.ledger not in owner.accounts:
            self.ledger.note_sender(owner)
        if self.transactions is not None and (watched := self.transactions.watched) is not None:
            watched.add(owner)
        if self._is_async and self._sender.rounds.note_record(batch, is_first=not index):
            self._sender.wake()
        batch.owner = None  # in case Ctrl-C interrupts the next lines
        batch.owners.runs.append(Run(index, owner, time.monotonic()))
        batch.owner = owner

    def check_record(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Sequence[tuple[str, bytes | None]] | None,
        partition: Any,
        timestamp_ms: Any,
    ) -> None:
        """Checks a record for a known topic as `try_send` would, without appending it.

        :raises KafkaError: the record is not valid
        """
        if timestamp_ms is not None:
            int(timestamp_ms + 0)
        check_size(self.config, key, value, _checked_headers(headers or ()))
        if partition is not None:
            partition_count = len(self.partitions_for(topic) or ())
            if not 0 <= as_integer(partition) < partition_count:
                raise _no_such_partition(topic, partition, partition_count)

    def check_accepts(self) -> None:
        """Checks that the producer accepts records.

        :raises KafkaError: no records are accepted, because the producer is closed or no transaction is open
        """
        if self.refuses:
            raise self._refusal()

    def _refusal(self) -> KafkaError:
        if self.transactions is not None and not self.ends:
            return self.transactions.refusal()
        return IllegalStateError(self.closed_reason)

    def _recover(self, queue: PartitionQueue) -> None:
        """Repairs the state after `try_send` was interrupted. If this call is interrupted, too, it must be repeated."""
        if is_mine(self._accumulator.lock):
            self._accumulator.recover(queue)
        if not self.closed:
            self._sender.wake()  # records that are already in a batch are sent

    @property
    def lock(self) -> threading.RLock:
        """The accumulator's lock, which the event loop also takes."""
        lock: threading.RLock = self._accumulator.lock
        return lock

    @property
    def memory_is_full(self) -> bool:
        return self._accumulator.used_bytes >= self.config.buffer_memory

    def unfinished_record_count(self) -> int:
        """Returns how many records have no result yet."""
        with self._accumulator.lock, self._accumulator.busy:
            return sum(batch.record_count for batch in self._accumulator.unfinished())

    @property
    def is_supervised(self) -> bool:
        """True if other code of Klamm handles its failures, so that they concern neither `flush` nor a consumer."""
        return self.runs_service or self.is_internal

    @property
    def reports_failures(self) -> bool:
        """True if `flush` and `close` raise the errors of records. In a transaction, the commit does that."""
        return not (self.is_supervised or self.closed or (self.transactions is not None and not self.ends))

    def pending_results(self, watch: ResultWatch, *, is_urgent: bool) -> Pending | None:
        """Implements `ResultSource`."""
        if self.is_supervised:
            return None
        if self.transactions is not None:
            return self.transactions.pending_results(watch)
        batches = [batch for batch in self._batches_without_outcome() if watch in self._watches_of(batch)]
        flush = Flush()
        if batches and is_urgent:
            with self._accumulator.lock, self._accumulator.busy:
                self._accumulator.flushes.add(flush)
            with suppress(RuntimeError):  # the loop is closed, so these records never get an outcome
                self._sender.wake()
        return partial(_has_unfinished, batches, self._sender.failing, flush)

    def end_runs(self) -> None:
        """Implements `ResultSource`."""
        if self.transactions is not None:  # only these note their consumers when a run begins
            for batch in self._batches_without_outcome():
                batch.owner = None

    def waiting_watches(self) -> set[ResultWatch]:
        """Implements `ResultSource`."""
        if self.is_supervised:
            return set()
        if self.transactions is not None:
            return set(self.transactions.watched.watches if self.transactions.watched is not None else ())
        return {watch for batch in self._batches_without_outcome() for watch in self._watches_of(batch)}

    def _batches_without_outcome(self) -> list[ProducerBatch]:
        with self._accumulator.lock, self._accumulator.busy:
            return [*self._accumulator.unfinished(), *self._sender.failing]

    def _watches_of(self, batch: ProducerBatch) -> set[ResultWatch]:
        owners = {run.owner for run, _ in batch.owners.runs_of(range(batch.record_count))}
        return {watch for owner in owners for watch in self.ledger.watches_of(owner)}

    def _concerns_owners(self) -> bool:
        return not self.is_supervised and self.transactions is None  # for a transaction, only its end counts

    def knows(self, topic: str) -> bool:
        """Returns True if a record for the topic can be appended without asking a broker."""
        return self.cluster.cache.topic(topic) is not None

    def partitions_for(self, topic: str) -> set[int] | None:
        info = self.cluster.cache.topic(topic)
        return None if info is None else {partition.partition for partition in info.partitions}

    def begin_flush(self, flush: Flush) -> Iterator[DeliveryFuture]:
        """Sends all batches without lingering until `end_flush`. Returns futures that must be waited for in order."""

        def begin() -> list[ProducerBatch]:
            self._accumulator.flushes.add(flush)
            return list(self._accumulator.unfinished())

        unfinished = self._alone(begin)
        if unfinished:
            self._sender.wake()
        return chain.from_iterable(map(_until_done, unfinished))

    def end_flush(self, flush: Flush) -> None:
        """Ends a flush.

        It must also be called if `begin_flush` was interrupted. If this call is interrupted, the flush ends when its
        object is released.
        """
        self._alone(partial(self._accumulator.flushes.discard, flush))

    def _look_up(self, topic: str) -> _Topic | None:
        cache = self.cluster.cache
        version = cache.version
        info = cache.topic(topic)
        if info is None or not info.partitions:
            return None
        available = [partition.partition for partition in info.partitions if partition.leader is not None]

        def make() -> _Topic:
            before = self._topics.get(topic)
            if before is not None and before.sticky.partition < len(info.partitions):
                sticky = before.sticky
            else:
                sticky = StickyPartition(self.cluster.random, self.config.batch_size)
            queues = [
                self._accumulator.queue(TopicPartition(topic, partition)) for partition in range(len(info.partitions))
            ]
            known = self._topics[topic] = _Topic(queues, available, sticky, version)
            self._keep_fresh(topic)
            return known

        return self._alone(make)

    def _alone[T](self, work: Callable[[], T]) -> T:
        self._refuse_to_nest()
        with self._accumulator.lock, self._accumulator.busy:
            return work()

    def _refuse_to_nest(self) -> None:
        """Checks that this thread is not already inside the producer.

        :raises IllegalStateError: this thread already has the lock, because a signal handler interrupted it
        """
        if is_mine(self._accumulator.lock):
            raise IllegalStateError(INTERRUPTED)

    def _keep_fresh(self, topic: str) -> None:
        """Includes the topic in metadata requests from now on. Needs the lock."""
        topics = self.cluster.topics or set()
        if topic not in topics:
            self.cluster.topics = topics | {topic}

    def _ask_partitioner(self, partitioner: Any, key: bytes | None, known: _Topic) -> int:
        partitions = list(range(known.partition_count))
        chosen = partitioner(key, partitions, known.available)
        if chosen not in partitions:
            raise IllegalArgumentError(f"the partitioner returned {chosen!r}, which is not a partition of the topic")
        return int(chosen)

    # --- the event loop -------------------------------------------------------------------------------------------

    async def find_cluster(self, topic: str) -> None:
        """Learns the cluster's id. This must happen before the producer gets its first schema id.

        Otherwise a restore between the two could lose that schema, and the sender would not notice that the cluster was
        replaced. See `wait_for_topic` for the errors.
        """
        if not self.runs_service:  # a service can hold results while no transaction is open
            self.check_accepts()
        await self.wait_for_topic(topic, self.config.max_block_ms)
        self.knows_cluster = True

    async def wait_for_topic(self, topic: str, timeout_ms: float, *, limit_ms: float | None = None) -> None:
        """Waits until the partitions of the topic are known.

        If `timeout_ms` is only the remainder of the user's timeout, pass the full one as `limit_ms` for the error
        message.

        :raises KafkaTimeoutError: they are still unknown; the message gives the reason
        :raises WrongPortError: the bootstrap servers are for Kafka clients, and do not tell their gRPC ports
        :raises SaslAuthenticationFailedError: user or password are wrong
        :raises KafkaError: a retry would not help
        """
        deadline_ms = self.cluster.clock.monotonic_ms() + timeout_ms
        backoff = client_backoff(self.cluster.random, initial_ms=25)
        reason = self.cluster.no_answer_yet()
        while not self.knows(topic):
            if self.ends:
                raise IllegalStateError(self.closed_reason)
            with self._accumulator.lock, self._accumulator.busy:
                self._keep_fresh(topic)
            remaining_ms = deadline_ms - self.cluster.clock.monotonic_ms()
            try:
                refresh = self.cluster.refresh((topic,), create=self.config.allow_auto_create_topics)
                # Start the refresh even if no time is left (max_block_ms=0). It continues in the background, and a
                # later call of `send` uses the result.
                await asyncio.wait_for(refresh, max(1.0, remaining_ms) / 1000)
            except TimeoutError:
                pass
            except NEVER_CONNECTED:
                raise
            except KafkaError as error:
                reason = str(error)
            except asyncio.CancelledError:
                task = asyncio.current_task()
                if not self.closed or (task is not None and task.cancelling()):
                    raise
                continue  # the refresh was cancelled, and not this call
            if self.knows(topic):
                break
            code = self.cluster.cache.topic_errors.get(topic, ErrorCode.NONE)
            if code is not ErrorCode.NONE:
                reason = code.message
                if not code.retriable:
                    raise error_for(code, f"topic {topic!r}: {self.cluster.cache.error_message(topic)}")
            remaining_ms = deadline_ms - self.cluster.clock.monotonic_ms()
            if remaining_ms <= 0:
                raise KafkaTimeoutError(
                    f"no metadata for topic {topic!r} within {limit_ms or timeout_ms:g} ms: {reason}"
                )
            self.cluster.waits.failed("for a topic", f"{topic}: {reason}")
            await asyncio.sleep(min(backoff.next_ms(), remaining_ms) / 1000)
        self.cluster.waits.ended("for a topic")
        with self._accumulator.lock, self._accumulator.busy:
            self._keep_fresh(topic)  # a response for other topics may have removed this one

    def _on_metadata(self) -> None:
        # This is deferred, because the sender may report a change while it holds the lock.
        self.loop.call_soon(self._forget_deleted)

    def _forget_deleted(self) -> None:
        """Removes the state of deleted topics that have no unfinished batches.

        Otherwise that state would grow for as long as topics are created and deleted.
        """
        if self.transactions is not None and not self.refuses:
            return  # the open transaction has used sequence numbers for these topics, and may use more
        with self._accumulator.lock, self._accumulator.busy:
            watched = self.cluster.topics or set()
            gone = {name for name in watched if self._cache.topic(name) is None}
            gone -= {topic_partition.topic for topic_partition in self._accumulator.active}
            if not gone:
                return
            if not gone.isdisjoint(self._topics):
                # If the topic exists after all, its log knows the producer id of the queue that is removed here. The
                # first batch of the next queue would then look like a duplicate if it used the same id, and would be
                # acknowledged without being written.
                self._sender.renew_producer_id()
            for name in gone:
                self._topics.pop(name, None)
            self._accumulator.forget(gone)
            self.cluster.topics = watched - gone
            self._cache.forget_errors(but_of=watched)

    async def wait_for_memory(self, timeout_ms: float) -> None:
        """Returns when some memory is free.

        :raises KafkaTimeoutError: it took too long
        """
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while self.memory_is_full and not self.closed:
                    waiter: asyncio.Future[None] = self.loop.create_future()
                    self._memory_futures.append(waiter)
                    await waiter
        except TimeoutError:
            raise self.memory_error() from None

    def memory_error(self) -> KafkaTimeoutError:
        return KafkaTimeoutError(
            f"buffer_memory={self.config.buffer_memory} is full, and no record was acknowledged "
            f"within max_block_ms={self.config.max_block_ms}"
        )

    def forget_after_fork(self) -> None:
        """Marks the producer as closed in a child process.

        The thread of the event loop exists only in the parent, and any thread may have held the lock.
        """
        self.closed = self.refuses = self.ends = True
        self._accumulator.forget_after_fork(interrupt_safe(threading.RLock()))
        self.closed_reason = str(inherited_client_error())
        self.is_inherited = True
        self.ledger.is_closed = True
        self.ledger.dismiss()  # the parent reports them

    async def flushed(self) -> None:
        """Sends all records now, and returns when each is written or has failed."""
        flush = Flush()
        try:
            for future in self.begin_flush(flush):
                await future.settled()
        finally:
            self.end_flush(flush)

    async def answered(self) -> None:
        """Waits until the brokers have read everything that was sent with acks=0."""
        if self.config.acks == 0:
            await self._sender.answered()

    def refuse(self) -> None:
        """Accepts no more records. Those that were already accepted are sent."""
        self._alone(self._refuse)

    def _refuse(self) -> None:
        self.refuses = self.ends = True
        self._accumulator.close()

    def _accept(self, accepts: bool) -> None:
        """Starts or stops accepting records, as a transaction begins or ends.

        Between transactions, the memory limit is 0. So `try_send` needs no extra check on its fast path: it finds the
        memory full, and only then calls `check_accepts`.
        """
        with self._accumulator.lock, self._accumulator.busy:
            if not self.ends:
                self.refuses = not accepts
                self._accumulator.memory_bytes_max = self.config.buffer_memory if accepts else 0
        if not accepts:
            self._on_metadata()

    def _drop(self, error: KafkaError) -> None:
        self._sender.drop(error)

    async def close(self, error: KafkaError) -> None:
        """Stops immediately. Unfinished records fail with `error`."""
        with self._accumulator.lock, self._accumulator.busy:
            self.closed = True
            self._refuse()
        await self._sender.close(error)
        self.ledger.is_closed = True
        await self.cluster.close()

    def _on_release(self) -> None:
        for thread in list(self.memory_waiters):
            thread.wake()
        if self._memory_futures:
            waiters, self._memory_futures = self._memory_futures, []
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_result(None)


def check_size(
    config: ProducerConfig, key: bytes | None, value: bytes | None, headers: Sequence[tuple[str, bytes | None]]
) -> None:
    """Checks that a producer with these settings accepts a record.

    :raises MessageSizeTooLargeError: the record is too large
    """
    size = len(key or b"") + len(value or b"") + _BATCH_OVERHEAD_MAX
    for name, content in headers:
        size += 4 * len(name) + len(content or b"") + 10
    limit = min(config.max_request_size, config.buffer_memory)
    if size > limit:
        name = "max_request_size" if limit == config.max_request_size else "buffer_memory"
        raise MessageSizeTooLargeError(f"the record has about {size} bytes, but {name} allows {limit}")


def _no_such_partition(topic: str, partition: object, partition_count: int) -> IllegalArgumentError:
    return IllegalArgumentError(
        f"topic {topic!r} has no partition {partition}; its partitions are 0 to {partition_count - 1}"
    )


def _until_done(batch: ProducerBatch) -> Iterator[DeliveryFuture]:
    """Yields a future for the batch, or for each of its parts if it is split in the meantime."""
    index = 0
    while index < batch.record_count:
        yield delivery_future(batch, index)
        part, place = batch.part_of(index)
        index += part.record_count - place


def _has_unfinished(batches: list[ProducerBatch], failing: set[ProducerBatch], _flush: Flush) -> bool:
    """Returns True if one of the batches has no outcome yet. It removes finished ones from the list."""
    while batches and batches[-1].done and batches[-1] not in failing:
        parts = batches.pop().parts
        if parts is not None:
            batches.extend([part for _, part in parts])
    return bool(batches)


def _header_size(headers: list[tuple[str, bytes | None]]) -> int:
    size = 0
    for name, content in headers:
        size += len(name.encode()) + len(content or b"")
    return size


def _checked_headers(headers: Sequence[Any]) -> list[tuple[str, bytes | None]]:
    checked = []
    for header in headers:
        if not isinstance(header, tuple) or len(header) != 2 or not isinstance(header[0], str):
            raise ArgumentTypeError(f"header {header!r} must be a tuple of a string and bytes")
        if header[1] is not None and not isinstance(header[1], bytes):
            raise ArgumentTypeError(f"the value of header {header[0]!r} must be bytes, not {type(header[1]).__name__}")
        checked.append(header)
    return checked
