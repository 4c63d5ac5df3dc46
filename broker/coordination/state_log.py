"""The interface through which a coordinator reads and writes one partition of a state topic in one leader epoch.

`replica_log.py` implements it on the replicas of a broker.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass
from typing import Protocol

from ...proto.errors import ErrorCode
from ...proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicPartition
from ...proto.records.transaction_marker import TransactionMarker
from ..replication.transactions.verification import ProducerTransaction
from .batches import Producer
from .effects import StateRecord
from .replay import LogRecord


class NotCoordinatingError(Exception):
    """The leadership under which the log was opened is over, or suspended."""


@dataclass(frozen=True, slots=True)
class Appended:
    """The records are in the leader's log, before `end_offset`; `outcome` says what became of them.

    NONE: every replica in sync has them. Any other error: nobody knows whether they stay (rule 16).
    """

    end_offset: Offset
    outcome: asyncio.Future[ErrorCode]
    is_repeated: bool = False  # a marker that was in the log before: nothing was written


class StateLog(Protocol):
    """One partition of a state topic, as its leader writes and reads it. `str()` names the partition."""

    @property
    def partition(self) -> int: ...

    @property
    def leader_epoch(self) -> LeaderEpoch: ...

    @property
    def max_batch_bytes(self) -> int:
        """The largest batch that is taken, in the measure of `batch_size_bytes`; 0 if the partition is not here."""

    def leads(self) -> bool:
        """Returns True while this broker serves the partition under this leader epoch."""

    def high_watermark(self) -> Offset:
        """Returns the end of what every replica in sync has; 0 if this broker no longer leads."""

    def log_end_offset(self) -> Offset:
        """Returns the end of the leader's log.

        :raises NotCoordinatingError: the leadership is over.
        """

    def append(
        self, records: Sequence[StateRecord], timeout_ms: int, producer: Producer | None = None
    ) -> Appended | ErrorCode:
        """Writes one batch. An error means that nothing was written.

        Batches in a transaction must be allowed by `join_transaction`; INVALID_TXN_STATE if the transaction has ended
        since then, INVALID_PRODUCER_EPOCH if a newer one has begun.
        """

    async def join_transaction(
        self, transaction: ProducerTransaction, producer_id: ProducerId, producer_epoch: ProducerEpoch
    ) -> ErrorCode:
        """Makes sure that this partition belongs to the producer's open transaction. Else nobody would end it here.

        After NONE, batches of this producer and epoch may be appended until the transaction ends. The errors are those
        of `TransactionVerifier`, and NOT_LEADER_OR_FOLLOWER.
        """

    def append_marker(
        self, marker: TransactionMarker, transaction_version: int, timeout_ms: int
    ) -> Appended | ErrorCode:
        """Ends a producer's transaction in this partition. An error means that nothing was written.

        A repeated marker is not written again; its outcome is that of the whole log. `transaction_version` says which
        epochs are right: see `PartitionLog.append_marker`.
        """

    async def committed(self, end_offset: Offset, timeout_ms: int) -> ErrorCode:
        """Waits for the high watermark to reach `end_offset`: NONE, REQUEST_TIMED_OUT, or why it cannot."""

    async def flush(self) -> ErrorCode:
        """Returns NONE once the log is on this broker's disk."""

    async def still_leads(self) -> bool:
        """Returns True if no other broker, nor another epoch of this one, had begun to lead when this was called."""

    def read(self, slice_bytes: int) -> AsyncGenerator[list[LogRecord] | TransactionMarker]:
        """Yields the log up to its end, in pieces, and lets other tasks run in between.

        It reads at least one batch at a time, and about `slice_bytes`. Markers that end nothing may be left out.

        :raises NotCoordinatingError: the leadership is over.
        :raises KafkaStorageError: the log cannot be read.
        """


class StateLogs(Protocol):
    """Where a coordinator gets its logs."""

    def open(self, topic_partition: TopicPartition, topic_id: TopicId, leader_epoch: LeaderEpoch) -> StateLog:
        """Returns the partition as this broker leads it in that epoch."""

    def close(self) -> None:
        """Tells everybody who waits for replicas that the time is up."""
