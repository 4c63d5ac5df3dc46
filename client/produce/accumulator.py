"""The records that wait to be sent: one queue of batches per partition, and the memory that they use together. Pure.

A batch can be sent when it has `batch_size` bytes or has waited for `linger_ms`. Until it is sent, it accepts more
records, up to GROWTH times `batch_size`. If a partition has a backlog, larger batches do not add any delay, and are
much less work for the brokers.

The threads of callers append records, and the producer's event loop takes batches. Both need exclusive access, but
never hold it while they wait for something.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Any, Final
from weakref import WeakSet

from ...proto.identifiers import TopicPartition
from ...proto.records.batch import HEADER_SIZE, parse_header
from .partition_queue import SERIAL_SPAN, PartitionQueue
from .producer_batch import Check, ProducerBatch

GROWTH: Final = 16
BUSY: Final = -1


class Flush:
    """Held by each running flush(), and released however that ends."""


class QueueForgottenError(Exception):
    """The topic was deleted after its queue was looked up. Looking it up again finds the right one."""


class _Busy:
    """Sets the mark for the duration of a `with` block."""

    def __init__(self, accumulator: Accumulator) -> None:
        self._accumulator = accumulator

    def __enter__(self) -> None:
        self._accumulator.limit_bytes = BUSY

    def __exit__(self, *_: object) -> None:
        self._accumulator.limit_bytes = self._accumulator.memory_bytes_max


class Accumulator:
    """Invariant: `used_bytes` is the sum of `size_bytes` of all unfinished batches.

    The lock keeps other threads out. It cannot keep out signal handlers and finalizers that interrupt its own thread: a
    plain lock would make them wait forever, and this one lets them in. Therefore, the holder of the lock also sets
    `limit_bytes` to BUSY, so that no record can be appended: `with accumulator.lock, accumulator.busy`.
    """

    def __init__(
        self,
        *,
        batch_size: int,
        linger_ms: int,
        memory_bytes_max: int,
        request_size_max: int,
        max_in_flight: int,
        idempotent: bool,
        new_builder: Callable[[int], Any],
        now_ms: Callable[[], int],
        lock: Any,  # an RLock
        loop: object = None,
    ) -> None:
        self.batch_size = batch_size
        self.batch_size_max = min(batch_size * GROWTH, request_size_max)
        self.linger_ms = linger_ms
        self.used_bytes = 0
        self.limit_bytes = memory_bytes_max
        """Records are accepted while less memory is used. BUSY means that the lock is held, or that its last holder was
        interrupted while releasing it.
        """
        self.memory_bytes_max = memory_bytes_max  # 0 if the producer is closed, and between transactions
        self.lock = lock
        self.busy = _Busy(self)
        self.flushes: WeakSet[Flush] = WeakSet()  # running calls of flush(); batches do not linger while there are any
        self.active: dict[TopicPartition, PartitionQueue] = {}
        """The queues that have batches. The one that was served last comes last."""
        self._queues: dict[TopicPartition, PartitionQueue] = {}
        self._max_in_flight = max_in_flight
        self._idempotent = idempotent
        self._new_builder = new_builder
        self._now_ms = now_ms
        self._loop = loop  # the producer's event loop

    def recover(self, queue: PartitionQueue) -> None:
        """Repairs the state and releases the lock after `try_send` was interrupted while holding it. If this call is
        interrupted, too, it must be repeated.
        """
        self.limit_bytes = BUSY  # `try_send` may not have got this far
        self.close_open_batch(queue)
        self.limit_bytes = self.memory_bytes_max
        self.lock.release()

    def close(self) -> None:
        """Accepts no more records."""
        self.memory_bytes_max = 0

    def forget_after_fork(self, lock: Any) -> None:
        """Replaces the lock in a child process, because another thread of the parent may have held it."""
        self.lock = lock
        self.memory_bytes_max = self.limit_bytes = 0

    def queue(self, topic_partition: TopicPartition) -> PartitionQueue:
        """Returns the queue of a partition. It is created by the first call."""
        queue = self._queues.get(topic_partition)
        if queue is None:
            queue = PartitionQueue(topic_partition, max_in_flight=self._max_in_flight, idempotent=self._idempotent)
            self._queues[topic_partition] = queue
        return queue

    def forget(self, topics: Collection[str]) -> None:
        """Removes the queues of these topics, which must be empty."""
        self._queues = {name: queue for name, queue in self._queues.items() if name.topic not in topics}

    def begin_batch(
        self,
        queue: PartitionQueue,
        timestamp_ms: int | None,
        key: bytes | None,
        value: bytes | None,
        headers: list[tuple[str, bytes | None]],
        check: Check | None = None,
    ) -> tuple[ProducerBatch, Any]:
        """Starts a new batch with this record, because there is no open batch or it is full. Returns the batch and the
        codec's information about the record. The caller checks whether the open batch has space: see
        `ProducerCore.try_send`.

        :raises QueueForgottenError: nothing was appended
        """
        waiting = queue.waiting
        if not waiting and not queue.in_flight:
            if self._queues.get(queue.topic_partition) is not queue:
                raise QueueForgottenError
            self.active[queue.topic_partition] = queue
        batch = ProducerBatch(
            queue.topic_partition, self._new_builder(self.batch_size_max), queue.new_serial(), self._now_ms()
        )
        batch.span = SERIAL_SPAN
        batch.loop = self._loop
        batch.check = check
        added = batch.builder.append(0, timestamp_ms, key, value, headers)
        batch.record_count = 1
        size: int = added.size
        batch.size_bytes = size
        self.used_bytes += size
        waiting.append(batch)
        return batch, added

    def close_open_batch(self, queue: PartitionQueue) -> None:
        """Closes the open batch of the queue. The number and the size of its records are read from the batch itself, so
        it does not matter where an `append` was interrupted. The batch is not compressed.
        """
        batch = queue.waiting[-1] if queue.waiting else None
        if batch is not None and batch.builder is not None:
            data = batch.builder.build()
            header = parse_header(data)
            size = len(data) - HEADER_SIZE
            self.used_bytes += size - batch.size_bytes
            batch.size_bytes = size
            batch.record_count = header.record_count
            batch.data = data
            batch.builder = None
        # The queue may have been forgotten and replaced.
        if queue.is_empty and self.active.get(queue.topic_partition) is queue:
            del self.active[queue.topic_partition]

    def ready_at_ms(self, queue: PartitionQueue) -> int:
        """Returns when the oldest waiting batch can be sent. There must be one."""
        if not self.linger_ms or self.is_urgent(queue):
            return queue.retry_at_ms
        return max(queue.retry_at_ms, queue.waiting[0].created_ms + self.linger_ms)

    def is_urgent(self, queue: PartitionQueue) -> bool:
        """Returns True if the oldest waiting batch must not wait for more records: it is full, retried or flushed."""
        batch = queue.waiting[0]
        is_full = len(queue.waiting) > 1 or batch.size_bytes >= self.batch_size
        return is_full or batch.attempts > 0 or bool(self.flushes)

    def served(self, queue: PartitionQueue) -> None:
        """Moves the queue behind the others, so that each gets its turn if requests are full."""
        if self.active.pop(queue.topic_partition, None) is not None:
            self.active[queue.topic_partition] = queue

    def release(self, queue: PartitionQueue, batch: ProducerBatch) -> None:
        """Frees the memory of a batch that is finished or was split."""
        self.used_bytes -= batch.size_bytes
        if queue.is_empty:
            self.active.pop(queue.topic_partition, None)

    def unfinished(self) -> Iterator[ProducerBatch]:
        """Returns all unfinished batches."""
        for queue in self.active.values():
            yield from queue.in_flight
            yield from queue.waiting
