"""The batches that a producer has for one partition: order, sequence numbers and retries (rules 16 and 17 on the client
side). Pure.

A batch moves from waiting to in flight, and then to acknowledged, failed, or back to waiting. Retries keep the order:
if a batch must be sent again, nothing else is sent until all responses have arrived (draining). Then all batches are
sent again, in order and with the same sequence numbers. A batch that may have been appended keeps its producer id,
epoch and sequence number until a broker reports what happened to it, so a retry cannot duplicate it.

The responses for a partition can arrive out of order: a request is answered when all of its partitions are done, and
one of them may wait for a slow follower. A leader only recognizes the last five batches of a producer. Therefore, the
limit of batches in flight is counted from the oldest one without a response, including later ones that are already
acknowledged.

If a batch fails permanently or times out, it leaves a gap in the sequence numbers. Later batches then turn out to be
written, which means that there was no gap, or are refused as out of order, which means that they are not in the log of
this leader. Only in the second case the epoch is increased and the rest starts again at sequence number 0 (KIP-360), so
that the lost batch is fenced if it arrives late. Batches that an earlier leader may have in its log cannot start again,
because this leader may be elected again. They fail instead.
"""

from collections import deque
from typing import Final
from uuid import UUID

from ...proto.identifiers import TopicPartition
from .producer_batch import ProducerBatch

PRODUCER_EPOCH_MAX: Final = 32767
SEQUENCE_MASK: Final = 0x7FFFFFFF
SERIAL_SPAN: Final = 1 << 32
"""The distance between serials. If a batch is split, its parts get the serials in between."""
KNOWN_MS: Final = 60_000
"""A leader that has acknowledged nothing for this long may have forgotten the producer id, as brokers do after a day
without records. Finding out costs one round trip.
"""


class PartitionQueue:
    """The batches of one partition. Callers must hold the producer's lock to append or take them."""

    def __init__(self, topic_partition: TopicPartition, *, max_in_flight: int, idempotent: bool) -> None:
        self.topic_partition = topic_partition
        self.max_in_flight = max_in_flight
        self.idempotent = idempotent
        self.waiting: deque[ProducerBatch] = deque()  # oldest first; only the last one can be open
        self.in_flight: deque[ProducerBatch] = deque()  # oldest first
        self.retry_at_ms = 0
        self.producer_id = -1
        self.producer_epoch = -1
        self.next_sequence = 0
        self.next_serial = 0
        self._next_place = 0
        self.sent_to = -1  # the broker that the batches in flight were sent to
        self.topic_id: UUID | None = None  # the id of the topic that they were sent to
        self.leader_epoch = -1
        self.last_error = ""  # the reason of the last retry, for the messages about a delay or a timeout
        self._stopped_after: int | None = None  # the serial of the failed batch that no other may follow
        self._draining = False
        self._spent_producer_id = -1
        # The serial of the last lost batch, or None if the sequence numbers have no gap.
        self._gap_after: int | None = None
        self._known_producer_id = -1  # the producer id that the leader has seen in this partition; -1: none yet
        self._known_at_ms = 0  # when it last confirmed this
        self._acked_place = -1  # the highest acknowledged place, and its producer id and epoch
        self._acked_producer = (-1, -1)

    @property
    def needs_producer_id(self) -> bool:
        """True if `adopt_producer_id` must be called before the next batch can be sent."""
        return self.idempotent and self.producer_id < 0

    @property
    def is_empty(self) -> bool:
        return not self.waiting and not self.in_flight

    def new_serial(self) -> int:
        """Returns the serial of the next new batch."""
        serial = self.next_serial
        self.next_serial += SERIAL_SPAN
        return serial

    @property
    def spent_producer_id(self) -> int:
        """The last producer id that was fenced in this partition. It must not be used again."""
        return self._spent_producer_id

    def adopt_producer_id(self, producer_id: int, producer_epoch: int) -> None:
        """Continues with a new producer id and sequence number 0."""
        self.producer_id = producer_id
        self.producer_epoch = producer_epoch
        self.next_sequence = 0

    def follow_transaction(self, producer_id: int, producer_epoch: int) -> None:
        """Continues in the open transaction. Each has its own epoch, and no batch of an earlier one is left."""
        if producer_epoch != self.producer_epoch or producer_id != self.producer_id:
            self.adopt_producer_id(producer_id, producer_epoch)
            self._gap_after = None

    def send_to(self, broker_id: int, topic_id: UUID | None, leader_epoch: int) -> None:
        """Sets the leader that batches are sent to from now on.

        A new leader may not have seen the producer id, and neither has a topic that was deleted and created again.
        """
        if topic_id != self.topic_id or leader_epoch != self.leader_epoch:
            self._known_producer_id = -1
        self.sent_to = broker_id
        self.topic_id = topic_id
        self.leader_epoch = leader_epoch

    def may_send(self, now_ms: int, leader_epoch: int | None = None) -> bool:
        """Returns True if the state of the partition allows sending its oldest waiting batch.

        `leader_epoch` is the epoch to send with; None means the same as before.
        """
        if not self.waiting or len(self.in_flight) >= self.max_in_flight or now_ms < self.retry_at_ms:
            return False
        if self.in_flight:
            if self._draining:
                return False
            # The same broker was elected again, perhaps uncleanly, and has forgotten the producer id. It refuses the
            # batches in flight, which have the old leader epoch, and would accept later ones.
            if self.idempotent and leader_epoch is not None and leader_epoch != self.leader_epoch:
                return False
            # The new epoch must not start before all responses for the old one have arrived.
            if self._gap_after is not None and not self.waiting[0].maybe_appended:
                return False
            # A leader accepts any first sequence number from a producer id that it has forgotten or does not know, as
            # after a topic was created again. If it refused the first batch and accepted the second one, the records
            # would change order. The first batch is therefore sent alone.
            if self.idempotent and (
                self._known_producer_id != self.producer_id or now_ms - self._known_at_ms > KNOWN_MS
            ):
                return False
            if self.idempotent and self._place_of(self.waiting[0]) - self.in_flight[0].place >= self.max_in_flight:
                return False
        return True

    def take(self) -> ProducerBatch | None:
        """Moves the oldest waiting batch to in flight and returns it, with producer id, epoch and sequence number. Call
        it only if `may_send` is true.

        Returns None if a new producer id is needed first.
        """
        self._draining = False
        batch = self.waiting[0]
        if self.idempotent:
            if self._gap_after is not None and not batch.maybe_appended:
                self._start_new_epoch()
            if self.producer_id < 0:
                return None
            if batch.base_sequence < 0:
                batch.producer_id = self.producer_id
                batch.producer_epoch = self.producer_epoch
                batch.base_sequence = self.next_sequence
                self.next_sequence = (self.next_sequence + batch.record_count) & SEQUENCE_MASK
                batch.place = self._next_place
                self._next_place += 1
        self.waiting.popleft()
        self.in_flight.append(batch)
        batch.attempts += 1
        batch.leader_epoch = self.leader_epoch
        return batch

    def acked(self, batch: ProducerBatch, now_ms: int) -> None:
        """Removes a batch that was written."""
        self.in_flight.remove(batch)
        self.retry_at_ms = 0
        self._known_producer_id = batch.producer_id
        self._known_at_ms = now_ms
        if batch.place > self._acked_place:
            self._acked_place = batch.place
            self._acked_producer = (batch.producer_id, batch.producer_epoch)
        if (
            self._gap_after is not None
            and batch.serial > self._gap_after
            and batch.producer_epoch == (self.producer_epoch)
        ):
            self._gap_after = None  # a later batch was accepted, so the lost one was written, too

    def is_written(self, batch: ProducerBatch) -> bool:
        """Returns True if the batch has no response, but a later one of its epoch was acknowledged.

        Leaders never skip a batch.
        """
        return (
            batch.place < self._acked_place
            and (batch.producer_id, batch.producer_epoch) == self._acked_producer
            and (batch.maybe_appended or batch in self.in_flight)
        )

    def assume_written(self, batch: ProducerBatch) -> None:
        """Stops waiting for a response. The batch `is_written`, so it does not leave a gap."""
        self._remove(batch)

    def retry(self, batch: ProducerBatch, *, outcome_known: bool, retry_at_ms: int) -> None:
        """Puts a batch back at its old place, to be sent again.

        `outcome_known` means that it was certainly not appended this time.
        """
        self.in_flight.remove(batch)
        if not outcome_known:
            batch.unknown_epochs |= {batch.leader_epoch}
        position = 0
        while position < len(self.waiting) and self.waiting[position].serial < batch.serial:
            position += 1
        self.waiting.insert(position, batch)
        self._draining = True
        self.retry_at_ms = retry_at_ms

    def out_of_order(self, batch: ProducerBatch, retry_at_ms: int) -> bool:
        """Handles the leader's report that the batch does not follow the batches in its log.

        The batch was not appended.

        If an earlier batch is unfinished, that is the reason, and it is sent first. Otherwise, the log has lost
        acknowledged batches (acks=1, or an unclean election), and the rest starts in a new epoch. Returns False if that
        is not possible, because an earlier leader may have the batch in its log and be elected again. The batch must
        then fail.
        """
        batch.unknown_epochs -= {batch.leader_epoch}
        if self._oldest() is batch:
            if batch.maybe_appended:
                return False
            if self._gap_after is None:
                self._gap_after = batch.serial - 1
        # The delay of the earlier batch applies, because this one cannot be accepted without it.
        self.retry(batch, outcome_known=True, retry_at_ms=max(self.retry_at_ms, retry_at_ms))
        return True

    def failed(self, batch: ProducerBatch) -> None:
        """Removes a batch that has failed. If it had a sequence number, this leaves a gap."""
        self._remove(batch)
        if batch.base_sequence >= 0:
            self._gap_after = batch.serial if self._gap_after is None else max(batch.serial, self._gap_after)

    def stop_after(self, batch: ProducerBatch) -> None:
        """Notes that no later batch may be sent, because this one has failed."""
        if self._stopped_after is None or batch.serial < self._stopped_after:
            self._stopped_after = batch.serial

    def stopped_batches(self) -> list[ProducerBatch]:
        """Returns the waiting batches that must fail because of `stop_after`."""
        if self._stopped_after is None:
            return []
        return [batch for batch in self.waiting if batch.serial > self._stopped_after]

    def is_oldest(self, batch: ProducerBatch) -> bool:
        """Returns True if no earlier batch is unfinished."""
        return self._oldest() is batch

    def producer_id_lost(self) -> None:
        """Drops the producer id that the broker has fenced in this partition, so that later batches get a new one."""
        if self.producer_id >= 0:
            self._spent_producer_id = self.producer_id
        self.producer_id = -1

    def replace(self, batch: ProducerBatch, parts: list[ProducerBatch], *, in_transaction: bool = False) -> None:
        """Replaces a batch that was too large by its parts. These are new batches without a sequence number.

        In a transaction they share the sequence numbers of the batch, because a gap would need another epoch.
        """
        serial = batch.serial
        if in_transaction:
            self._remove(batch)
            sequence = batch.base_sequence
            for part in parts:
                part.producer_id, part.producer_epoch = batch.producer_id, batch.producer_epoch
                part.base_sequence = sequence
                part.place = batch.place
                sequence = (sequence + part.record_count) & SEQUENCE_MASK
        else:
            self.failed(batch)
        span = batch.span // len(parts)
        position = 0
        while position < len(self.waiting) and self.waiting[position].serial < serial:
            position += 1
        for number, part in enumerate(parts):
            part.serial = serial + number * span
            part.span = span
            self.waiting.insert(position + number, part)
        self._draining = True

    def expired(self, created_before_ms: int) -> list[ProducerBatch]:
        """Returns the unacknowledged batches that were created before this time, oldest first."""
        batches = [batch for batch in self.in_flight if batch.created_ms < created_before_ms]
        batches += [batch for batch in self.waiting if batch.created_ms < created_before_ms]
        return batches

    def _remove(self, batch: ProducerBatch) -> None:
        (self.in_flight if batch in self.in_flight else self.waiting).remove(batch)

    def _place_of(self, batch: ProducerBatch) -> int:
        return batch.place if batch.base_sequence >= 0 else self._next_place

    def _oldest(self) -> ProducerBatch:
        if not self.waiting:
            return self.in_flight[0]
        if not self.in_flight:
            return self.waiting[0]
        return min(self.in_flight[0], self.waiting[0], key=lambda batch: batch.serial)

    def _start_new_epoch(self) -> None:
        self._gap_after = None
        # The oldest batch is in no log, and neither are the later ones, because leaders accept batches only in order.
        for batch in self.waiting:
            batch.base_sequence = -1
            batch.unknown_epochs = frozenset()
        if self.producer_id < 0 or self.producer_epoch >= PRODUCER_EPOCH_MAX:
            self.producer_id_lost()
        else:
            self.adopt_producer_id(self.producer_id, self.producer_epoch + 1)
