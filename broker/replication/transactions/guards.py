"""Tracks which producers may begin to write in a transaction, in one partition that this broker leads (KIP-890).

A guard stands for the question whether the partition belongs to a producer's transaction, and then for the answer:

    from        to        when
    (none)      asked     the first batch of a transaction arrives, and its coordinator is asked
    asked       member    the partition belongs to the transaction: the batch may be appended
    any         fallen    a marker ends the transaction, a batch is appended, or a newer producer epoch asks

Some coordinators tell the leader before it must ask. That may come late, too: it counts only if this leader has written
the last marker of the producer itself, and that was of an earlier decision of the same coordinator.

Once a batch is appended, the log itself shows the open transaction. An answer counts only while its guard stands: it
may be older than the marker that ended the transaction, and nobody would end that a second time (KAFKA-14884).
"""

from typing import TYPE_CHECKING, Final

from ....proto.errors import (
    InvalidProducerEpochError,
    InvalidRecordError,
    InvalidTxnStateError,
    KafkaError,
    NotLeaderOrFollowerError,
    OutOfOrderSequenceNumberError,
    TransactionAbortableError,
)
from ....proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId
from ....proto.records.batch import RecordBatchHeader
from ....proto.records.transaction_marker import TransactionMarker
from .verification import AddedPartition, ProducerTransaction, TransactionWriter

if TYPE_CHECKING:
    from ...log.partition_log import PartitionLog

_SEQUENCE_MASK: Final = 0x7FFFFFFF
_HALF: Final = 1 << 30
_MARKED_MAX: Final = 10_000
"""Producers whose last markers are remembered. For others, the coordinator is asked."""
_MARKED_SPARE: Final = 100


class UnjoinedBatch(Exception):  # not a failure
    """Nothing was appended: first the coordinator must say whether the partition belongs to the batch's transaction."""

    def __init__(self, guards: TransactionGuards, header: RecordBatchHeader) -> None:
        super().__init__(f"producer {header.producer_id} has no open transaction here")
        self.guards = guards
        self.header = header


class TransactionGuard:
    """Kafka's VerificationGuard, for one producer in one partition. `asked` counts the verifications in flight."""

    __slots__ = ("asked", "first_sequence", "guards", "is_verified", "writer")

    def __init__(self, guards: TransactionGuards, writer: TransactionWriter, first_sequence: int) -> None:
        self.guards = guards
        self.writer = writer
        self.first_sequence = first_sequence  # the transaction must not begin with a later one (KAFKA-14920)
        self.is_verified = False
        self.asked = 0


class TransactionGuards:
    """The guards of one leadership, at most one for each producer."""

    __slots__ = ("_added", "_log", "_marked", "_standing")

    def __init__(self, log: PartitionLog) -> None:
        self._log = log
        self._standing: dict[ProducerId, TransactionGuard] = {}
        self._added: dict[ProducerId, ProducerEpoch] = {}  # who may write, because the coordinator said so unasked
        # The coordinator epoch and decision of the last marker of each producer.
        self._marked: dict[ProducerId, tuple[LeaderEpoch, int]] = {}

    def __len__(self) -> int:
        return len(self._standing)

    def ask(self, writer: TransactionWriter, first_sequence: int) -> TransactionGuard:
        """Returns the guard for one more question, unless it `is_verified` already. Call `answered` after the answer.

        :raises InvalidProducerEpochError: a newer epoch of the producer has asked.
        """
        guard = self._standing.get(writer.producer_id)
        if guard is not None and guard.writer.producer_epoch > writer.producer_epoch:
            raise InvalidProducerEpochError(
                f"producer {writer.producer_id}: got epoch {writer.producer_epoch}, but epoch "
                f"{guard.writer.producer_epoch} has already started"
            )
        if guard is None or guard.writer != writer:
            guard = self._standing[writer.producer_id] = TransactionGuard(self, writer, first_sequence)
        elif _is_behind(guard.first_sequence, first_sequence):
            guard.first_sequence = first_sequence
        if not guard.is_verified:
            guard.asked += 1
        return guard

    def answered(self, guard: TransactionGuard, *, is_verified: bool) -> None:
        """Notes that the coordinator has answered a question, or will not answer it."""
        guard.asked -= 1
        if is_verified:
            guard.is_verified = True
        elif not guard.is_verified and not guard.asked and self._stands(guard):
            del self._standing[guard.writer.producer_id]

    def _stands(self, guard: TransactionGuard) -> bool:
        return self._standing.get(guard.writer.producer_id) is guard

    def coordinator_epoch(self, producer_id: ProducerId) -> LeaderEpoch:
        """Returns the coordinator epoch of the producer's last marker in this partition; -1 if none is known."""
        known = self._log.producer_entry(producer_id)
        return LeaderEpoch(-1 if known is None else known.coordinator_epoch)

    def is_joined(self, producer_id: ProducerId, producer_epoch: ProducerEpoch) -> bool:
        """Returns True if this producer may write in its transaction without another question."""
        if self._log.open_transaction(producer_id) == producer_epoch:
            return True
        if self._added.get(producer_id) == producer_epoch:
            return True
        guard = self._standing.get(producer_id)
        return guard is not None and guard.is_verified and guard.writer.producer_epoch == producer_epoch

    def added(self, added: AddedPartition) -> None:
        """Notes that the coordinator has added the partition to a transaction. Ignored if that may have ended since."""
        producer_id = added.producer_id
        known = self._log.producer_entry(added.producer_id)
        if known is None or known.epoch != added.producer_epoch or known.transaction_start is not None:
            return
        coordinator_epoch, decision = self._marked.get(producer_id, (None, 0))
        if coordinator_epoch == added.coordinator_epoch and decision < added.decision:
            self._added[producer_id] = added.producer_epoch

    def check(
        self, header: RecordBatchHeader, guard: TransactionGuard | None, *, is_own_state: bool, is_first_leader: bool
    ) -> None:
        """Checks a batch of a transaction. `guard` is the coordinator's permission, if it was asked for this batch.
        Coordinators that write their own state have asked before.

        :raises UnjoinedBatch: the coordinator must be asked first.
        :raises InvalidTxnStateError, TransactionAbortableError: the transaction has ended since the coordinator
            answered.
        :raises NotLeaderOrFollowerError: it answered in an earlier leadership.
        :raises InvalidRecordError, InvalidProducerEpochError, OutOfOrderSequenceNumberError: the batch is wrong.
        """
        if header.is_control:
            raise InvalidRecordError("clients cannot write control batches")
        if header.producer_id < 0:
            raise InvalidRecordError("the batch is transactional, but has no producer id")
        producer_id = ProducerId(header.producer_id)
        producer_epoch = ProducerEpoch(header.producer_epoch)
        if self._log.open_transaction(producer_id) == producer_epoch:
            return
        if is_own_state:
            self._log.check_own_state(header)
            if not self.is_joined(producer_id, producer_epoch):
                raise InvalidTxnStateError("the transaction has ended in this partition")
        elif guard is None:
            self._log.is_retry(header, is_first_leader)  # an old epoch is no question for the coordinator
            if self._added.get(producer_id) != producer_epoch:
                raise UnjoinedBatch(self, header)
        else:
            self._log.is_retry(header, is_first_leader, 2 if guard.writer.transaction.adds_partitions else 1)
            self._check_guard(header, guard)

    def _check_guard(self, header: RecordBatchHeader, guard: TransactionGuard) -> None:
        if guard.guards is not self:
            raise NotLeaderOrFollowerError("the partition has another leader epoch since its coordinator was asked")
        if not self._stands(guard):
            raise transaction_ended(guard.writer.transaction)
        if _is_behind(header.base_sequence, guard.first_sequence):
            raise OutOfOrderSequenceNumberError(
                f"producer {header.producer_id} epoch {header.producer_epoch}: got sequence number "
                f"{header.base_sequence}, but its transaction begins with {guard.first_sequence} here"
            )

    def batch_appended(self, producer_id: int) -> None:
        """Forgets the producer's guard, because the log now shows the open transaction."""
        if self._standing:
            self._standing.pop(ProducerId(producer_id), None)
        if self._added:
            self._added.pop(ProducerId(producer_id), None)

    def marker_appended(self, marker: TransactionMarker, transaction_version: int) -> None:
        """Lets the guard fall if this marker ends its transaction.

        In version 2 of the protocol, the next transaction has the epoch of the marker, and may have asked already.
        """
        self._added.pop(marker.producer_id, None)
        self._marked.pop(marker.producer_id, None)
        if marker.decision > 0:
            self._marked[marker.producer_id] = marker.coordinator_epoch, marker.decision
            if len(self._marked) > _MARKED_MAX:
                del self._marked[next(iter(self._marked))]
            if (
                len(self._marked) > 2 * self._log.producer_count + _MARKED_SPARE
            ):  # `added` ignores producers that the log forgot
                self._marked = {
                    marked_id: last
                    for marked_id, last in self._marked.items()
                    if self._log.producer_entry(marked_id) is not None
                }
        guard = self._standing.get(marker.producer_id)
        if guard is None:
            return
        epoch = guard.writer.producer_epoch
        if epoch < marker.producer_epoch or (epoch == marker.producer_epoch and transaction_version < 2):
            del self._standing[marker.producer_id]


def transaction_ended(transaction: ProducerTransaction) -> KafkaError:
    """Returns the error for a batch whose transaction ended before it could be appended."""
    ended = "the transaction has ended in this partition"
    return TransactionAbortableError(ended) if transaction.knows_abortable else InvalidTxnStateError(ended)


def _is_behind(sequence: int, other: int) -> bool:
    """Returns True if `sequence` comes after `other`. Sequences wrap around to 0 after 2**31 - 1."""
    return 0 < (sequence - other) & _SEQUENCE_MASK < _HALF
