"""Requests to the replicas of this broker, and their outcomes, for one partition each. The protocol does not matter.

In an outcome with an error, numbers without a meaning are None. The types that every request creates are not frozen
dataclasses, because those take three times as long to create. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from ...cluster.clock import Clock
from ...cluster.confirmed_clock import clock_doubt
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import KAFKA_LISTENER, BrokerId, LeaderEpoch, Offset, TopicId
from ...proto.records.batch import Buffer, batches
from ...proto.value import Value
from ..log.reading.deferred_reads import DeferredReads
from .batches.record_validation import DivisibleBatchError, InvalidRecordsError, InvalidTimestampsError

if TYPE_CHECKING:
    from ..log.producers.open_transactions import AbortedTransaction

ACKS_ALL: Final = -1

LATEST_TIMESTAMP: Final = -1
EARLIEST_TIMESTAMP: Final = -2
MAX_TIMESTAMP: Final = -3
EARLIEST_LOCAL_TIMESTAMP: Final = -4
LATEST_TIERED_TIMESTAMP: Final = -5
EARLIEST_PENDING_UPLOAD_TIMESTAMP: Final = -6
"""Kafka's special timestamps for ListOffsets: the log end, the log start, the record with the largest timestamp
(KIP-734), the first offset on the local disk, the last one in tiered storage, and the first one not yet in it
(KIP-405)."""


class PartitionProduce(Value):
    """Asks to append `records`, exactly one record batch. A writable memoryview may be patched in place."""

    def __init__(
        self,
        topic: str,
        topic_id: TopicId | None,
        partition: int,
        current_leader_epoch: LeaderEpoch | None,
        records: Buffer,
        is_own_state: bool = False,
        start: int | None = None,
    ) -> None:
        self.topic: Final = topic
        self.topic_id: Final = topic_id  # None: any topic that has the name now
        self.partition: Final = partition
        self.current_leader_epoch: Final = current_leader_epoch  # None: not checked
        self.records: Final = records
        self.is_own_state: Final = is_own_state  # a coordinator's: it may use the space that clients may not
        self.start: Final = start  # where the view `records` begins in its bytearray, if known: it is then read there


class ProduceOutcome(Value):
    """After REQUEST_TIMED_OUT and NOT_ENOUGH_REPLICAS_AFTER_APPEND, it is unknown if the batch will stay (rule 16)."""

    def __init__(
        self,
        error: ErrorCode,
        message: str = "",
        base_offset: Offset | None = None,
        log_append_time_ms: int | None = None,
        log_start_offset: Offset | None = None,
        record_errors: tuple[tuple[int, str], ...] = (),
        is_divisible: bool = False,
    ) -> None:
        self.error: Final = error
        self.message: Final = message
        self.base_offset: Final = base_offset
        self.log_append_time_ms: Final = log_append_time_ms  # None: records keep the producer's timestamps
        self.log_start_offset: Final = log_start_offset
        # The index and the error of each invalid record (KIP-467). Empty if the whole batch is invalid.
        self.record_errors: Final = record_errors
        self.is_divisible: Final = is_divisible  # the batch is too large, but has more than one record


def refusal(error: KafkaError, clock: Clock | None = None) -> ProduceOutcome:
    """Returns the outcome for a batch that was not appended.

    If the leader's `clock` may be the cause, the message says so.
    """
    record_errors = error.record_errors if isinstance(error, (InvalidRecordsError, InvalidTimestampsError)) else ()
    message = str(error)
    if clock is not None and error.error_code is ErrorCode.INVALID_TIMESTAMP and (doubt := clock_doubt(clock)):
        message = f"{doubt} {message}"
        record_errors = tuple((index, f"{doubt} {reason}") for index, reason in record_errors[:1]) + record_errors[1:]
    is_divisible = isinstance(error, DivisibleBatchError)
    return ProduceOutcome(error.error_code, message, record_errors=record_errors, is_divisible=is_divisible)


class PartitionFetch(Value):
    """Asks for complete batches from `fetch_offset` on."""

    def __init__(
        self,
        topic: str,
        topic_id: TopicId | None,
        partition: int,
        current_leader_epoch: LeaderEpoch | None,
        fetch_offset: Offset,
        partition_max_bytes: int,
        last_fetched_epoch: LeaderEpoch | None = None,
    ) -> None:
        self.topic: Final = topic
        self.topic_id: Final = topic_id
        self.partition: Final = partition
        self.current_leader_epoch: Final = current_leader_epoch
        self.fetch_offset: Final = fetch_offset
        self.partition_max_bytes: Final = partition_max_bytes
        self.last_fetched_epoch: Final = last_fetched_epoch  # set: report where the logs diverge (KIP-320)


class Fetch(Value):
    """A request for several partitions, the most important first."""

    def __init__(
        self,
        partitions: Sequence[PartitionFetch],
        max_wait_ms: int,
        min_bytes: int,
        max_bytes: int,
        read_committed: bool = False,
        from_any_replica: bool = False,
        rack: str = "",
        listener: str = KAFKA_LISTENER,
        first: int = 0,
        confirmed: set[tuple[str, int, LeaderEpoch]] | None = None,
        beside_aborted: list[str] | None = None,
        caught_up: dict[int, Any] | None = None,
        min_one_batch: bool = True,
        reads: DeferredReads | None = None,
    ) -> None:
        self.partitions: Final = partitions
        self.max_wait_ms: Final = max_wait_ms
        self.min_bytes: Final = min_bytes
        self.max_bytes: Final = max_bytes  # for all partitions
        self.min_one_batch: Final = min_one_batch  # the first batch is read even if it is larger than `max_bytes`
        self.read_committed: Final = read_committed
        # Followers may answer too, with records that they know to be committed (KIP-392).
        self.from_any_replica: Final = from_any_replica
        self.rack: Final = rack  # set: name a replica in this rack that should be read instead
        self.listener: Final = listener  # the replica's broker must have one with this name
        self.first: Final = first  # the index of the partition with which reading begins
        # Partitions that this broker was confirmed to lead, with the leader epoch. Filled in while the fetch waits.
        self.confirmed: Final = set() if confirmed is None else confirmed
        # Topics with aborted transactions whose records were read under read_uncommitted. Filled in by each read.
        self.beside_aborted: Final = [] if beside_aborted is None else beside_aborted
        # The reader's notes on partitions without new records, by their places. Filled in when it begins to wait.
        self.caught_up: Final = {} if caught_up is None else caught_up
        self.reads: Final = DeferredReads() if reads is None else reads  # what a thread must read, or has read


def end_of(records: Buffer) -> int:
    """Returns the offset after the last of these batches."""
    *_, (_, last) = batches(records)
    return last.next_offset


class FetchOutcome(Value):
    """`records` begins with the batch that contains the requested offset, so it may start at a lower one."""

    def __init__(
        self,
        error: ErrorCode,
        message: str = "",
        high_watermark: Offset | None = None,
        last_stable_offset: Offset | None = None,
        log_start_offset: Offset | None = None,
        aborted_transactions: Sequence[AbortedTransaction] | None = None,
        records: Buffer = b"",
        diverging_epoch: tuple[LeaderEpoch, Offset] | None = None,
        preferred_read_replica: BrokerId | None = None,
        to_be_confirmed: bool = False,
        lacks_memory: bool = False,
        is_downloading: bool = False,
        deferred_bytes: int = 0,
    ) -> None:
        self.error: Final = error
        self.message: Final = message
        self.high_watermark: Final = high_watermark
        self.last_stable_offset: Final = last_stable_offset
        self.log_start_offset: Final = log_start_offset
        # Under read_committed, the aborted transactions with batches in `records`, by first offset. Otherwise None.
        self.aborted_transactions: Final = aborted_transactions
        self.records: Final = records
        self.diverging_epoch: Final = diverging_epoch  # the largest epoch not above the reader's, and its end
        # Set: nothing was read, because this replica is nearer (KIP-392).
        self.preferred_read_replica: Final = preferred_read_replica
        self.to_be_confirmed: Final = to_be_confirmed  # the offset is out of range if this broker still leads
        self.lacks_memory: Final = lacks_memory  # for the next batch, which is large (`large_responses.py`)
        self.is_downloading: Final = is_downloading  # the records are on their way from the bucket
        self.deferred_bytes: Final = (
            deferred_bytes  # a thread must read this much first (`log/reading/deferred_reads.py`)
        )

    def without_records(self) -> FetchOutcome:
        """Returns the outcome for a client that has exceeded its quota."""
        return self.replace(records=b"", aborted_transactions=None)

    @property
    def is_urgent(self) -> bool:
        """True if there is something to report even without records."""
        return bool(self.error) or self.diverging_epoch is not None or self.preferred_read_replica is not None

    @property
    def stops_short(self) -> bool:
        """True if the limits of the fetch or the end of a segment left records out. Waiting would not change that."""
        end_offset = self.high_watermark if self.aborted_transactions is None else self.last_stable_offset
        if not self.records or end_offset is None:
            return False
        return end_of(self.records) < end_offset


class OffsetQuery(Value):
    """Asks one partition of a topic for the offset of a time, or of one of the special timestamps."""

    def __init__(
        self,
        partition: int,
        timestamp: int,
        current_leader_epoch: LeaderEpoch | None,
    ) -> None:
        self.partition: Final = partition
        self.timestamp: Final = timestamp
        self.current_leader_epoch: Final = current_leader_epoch  # None: not checked


class ListOffsetOutcome(Value):
    """`offset` is None if there is no record at or after the requested timestamp."""

    def __init__(
        self,
        error: ErrorCode,
        message: str = "",
        timestamp: int | None = None,
        offset: Offset | None = None,
        leader_epoch: LeaderEpoch | None = None,
    ) -> None:
        self.error: Final = error
        self.message: Final = message
        self.timestamp: Final = timestamp
        self.offset: Final = offset
        self.leader_epoch: Final = leader_epoch


@dataclass(frozen=True, slots=True)
class EpochEndOffsetOutcome:
    """Both values are None if no epoch up to the requested one is known."""

    error: ErrorCode
    leader_epoch: LeaderEpoch | None = None
    end_offset: Offset | None = None
