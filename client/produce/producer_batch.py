"""A batch of records on its way from a producer to a partition, and its listeners. Pure.

The states of a batch: open (accepts records), closed (built, then queued or in flight, perhaps several times), and
finally done (acknowledged or failed) or split (replaced by smaller batches, because it was too large for the broker).
"""

import logging
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ...proto.records.codec import new_builder, read_batch
from ..results.batch_owners import BatchOwners

logger = logging.getLogger(__name__)

type Listener = Callable[[], None]
type Check = Callable[[str], Awaitable[None]]
"""Gets the name of a topic, and raises if certain records must not be sent to it."""
_NONE: Final[frozenset[int]] = frozenset()


class ProducerBatch:
    """The threads of callers add records while they hold the producer's lock. Only its event loop sends, finishes and
    splits batches.
    """

    __slots__ = (
        "attempts",
        "base_offset",
        "base_sequence",
        "builder",
        "check",
        "created_ms",
        "data",
        "done",
        "error",
        "failure",
        "leader_epoch",
        "listeners",
        "log_append_time_ms",
        "loop",
        "owner",
        "owners",
        "parts",
        "place",
        "producer_epoch",
        "producer_id",
        "record_count",
        "round_ends_ms",
        "round_sent_by_ms",
        "serial",
        "size_bytes",
        "span",
        "topic_partition",
        "unknown_epochs",
    )

    def __init__(self, topic_partition: TopicPartition, builder: Any, serial: int, created_ms: int) -> None:
        self.topic_partition = topic_partition
        self.builder = builder  # None after the batch was built
        self.serial = serial  # its order among the batches of the partition
        self.check: Check | None = None  # what all its records still wait for
        self.span = 0  # room for the serials of its parts, see PartitionQueue.replace
        self.created_ms = created_ms
        self.round_ends_ms = 0  # until when it may wait for responses, see `rounds.py`
        self.round_sent_by_ms = 0  # it waits for no request that was sent later
        self.record_count = 0
        self.size_bytes = 0  # the size of the records before compression
        self.data: bytearray | None = None
        self.attempts = 0
        self.producer_id = -1
        self.producer_epoch = -1
        self.base_sequence = -1  # -1: it has none yet
        self.place = -1  # how many batches of the partition got a sequence number before this one
        self.leader_epoch = -1  # the epoch of the leader that it was last sent to
        self.unknown_epochs = (
            _NONE  # the epochs of leaders that may have it in their log, because an attempt had an unknown outcome
        )
        self.base_offset = -1
        self.log_append_time_ms = -1
        self.error: KafkaError | None = None
        self.owners = BatchOwners()
        self.owner: object = None  # that of the last run in `owners`
        self.failure: Any = None  # a `FailedBatch`, once the producer has counted the error
        self.done = False
        self.parts: list[tuple[int, ProducerBatch]] | None = None  # (index of the first record, batch) after a split
        self.listeners: deque[Listener] = deque()
        self.loop: object = None  # the event loop that finishes the batch; code that runs there must not wait for it

    @property
    def maybe_appended(self) -> bool:
        """True if the batch may be in a log."""
        return bool(self.unknown_epochs)

    @property
    def maybe_in_earlier_log(self) -> bool:
        """True if the batch may be in the log of a leader before the one that it was last sent to."""
        return bool(self.unknown_epochs - {self.leader_epoch})

    @property
    def can_split(self) -> bool:
        """True if it has several records, and sending them in new batches cannot duplicate them."""
        return self.record_count > 1 and not self.maybe_appended

    def succeed(self, base_offset: int, log_append_time_ms: int) -> None:
        """Marks the batch as written. `base_offset` is -1 if it is unknown."""
        self.base_offset = base_offset
        self.log_append_time_ms = log_append_time_ms
        self._finish()

    def fail(self, error: KafkaError) -> None:
        """Marks the batch as failed. It will not be tried again."""
        if not self.done:
            self.error = error
            self._finish()

    def split_into(self, parts: list[tuple[int, ProducerBatch]]) -> None:
        """Finishes a batch whose records are now in smaller batches. Listeners must look there."""
        self.parts = parts
        self._finish()

    def add_listener(self, listener: Listener) -> None:
        """Calls `listener` once when the batch is done, which can be immediately.

        No lock is needed: both sides take listeners with popleft(), so that only one of them gets each listener.
        """
        self.listeners.append(listener)
        if self.done:
            self._call_listeners()

    def part_of(self, index: int) -> tuple[ProducerBatch, int]:
        """Returns the batch that now has the record at `index`, and its index there."""
        batch = self
        while batch.parts is not None:
            first, part = next(entry for entry in reversed(batch.parts) if entry[0] <= index)
            batch = part
            index -= first
        return batch, index

    def _finish(self) -> None:
        self.builder = None
        self.data = None
        self.done = True
        self._call_listeners()

    def _call_listeners(self) -> None:
        # In the order in which they were added. If a listener is added at the same time, either side can call it, but
        # not both.
        listeners = self.listeners
        while listeners:
            try:
                listener = listeners.popleft()
            except IndexError:
                return
            try:
                listener()
            except Exception:  # one failing listener must not affect the others
                logger.exception("batch_listener_failed partition=%s", self.topic_partition)


def split_batch(batch: ProducerBatch) -> list[tuple[int, ProducerBatch]]:
    """Splits a batch that is too large for a broker into two halves, and keeps the order of its records.

    Returns each half with the index of its first record in the old batch.
    """
    if batch.data is None or batch.record_count < 2:
        raise ValueError("only a built batch with several records can be split")
    half = (batch.record_count + 1) // 2
    parts = [
        (first, ProducerBatch(batch.topic_partition, new_builder(batch.size_bytes + 1024), 0, batch.created_ms))
        for first in (0, half)
    ]
    for (first, part), end in zip(parts, (half, batch.record_count), strict=True):
        part.owners = BatchOwners(batch.owners, range(first, end))
    for number, record in enumerate(read_batch(bytes(batch.data))):
        part = parts[0 if number < half else 1][1]
        added = part.builder.append(part.record_count, record.timestamp, record.key, record.value, record.headers)
        part.record_count += 1
        part.size_bytes += added.size
    return parts
