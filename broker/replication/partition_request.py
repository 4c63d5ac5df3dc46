"""Requests to the replicas of this broker, and their outcomes, for one partition each. The protocol does not matter.

In an outcome with an error, numbers without a meaning are None. The types that every request creates are not frozen
dataclasses, because those take three times as long to create. Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final

from ...base.clock import Clock
from ...node.clocks.confirmed_clock import clock_doubt
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import KAFKA_LISTENER, BrokerId, LeaderEpoch, Offset, TopicId
from ...proto.records.batch import Buffer, batches
from ..log.reading.deferred_reads import DeferredReads
from .batches.prepared_batch import DivisibleBatchError
from .batches.record_validation import InvalidRecordsError, InvalidTimestampsError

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


@dataclass(slots=True)
class PartitionProduce:
    """Asks to append `records`, exactly one record batch. A writable memoryview may be patched in place."""

    topic: Final[str]
    topic_id: Final[TopicId | None]  # None: any topic that has the name now
    partition: Final[int]
    current_leader_epoch: Final[LeaderEpoch | None]  # None: not checked
    records: Final[Buffer]
    is_own_state: Final[bool] = False  # a coordinator's: it may use the space that clients may not


@dataclass(slots=True)
class ProduceOutcome:
    """After REQUEST_TIMED_OUT and NOT_ENOUGH_REPLICAS_AFTER_APPEND, it is unknown if the batch will stay (rule 16)."""

    error: Final[ErrorCode]
    message: Final[str] = ""
    base_offset: Final[Offset | None] = None
    log_append_time_ms: Final[int | None] = None  # None: records keep the producer's timestamps
    log_start_offset: Final[Offset | None] = None
    # The index and the error of each invalid record (KIP-467). Empty if the whole batch is invalid.
    record_errors: Final[tuple[tuple[int, str], ...]] = ()
    is_divisible: Final[bool] = False  # the batch is too large, but has more than one record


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


@dataclass(slots=True)
class PartitionFetch:
    """Asks for complete batches from `fetch_offset` on."""

    topic: Final[str]
    topic_id: Final[TopicId | None]
    partition: Final[int]
    current_leader_epoch: Final[LeaderEpoch | None]
    fetch_offset: Final[Offset]
    partition_max_bytes: Final[int]
    last_fetched_epoch: Final[LeaderEpoch | None] = None  # set: report where the logs diverge (KIP-320)


class Gaps(Enum):
    """What a fetch gets for the offsets that have nothing for readers (`gaps.py`)."""

    STORED = auto()  # the batches that the log has there
    CLOSED = auto()  # nothing, but a closing marker at the end of the log
    OPEN = auto()  # nothing


@dataclass(slots=True)
class Fetch:
    """A request for several partitions, the most important first."""

    partitions: Final[Sequence[PartitionFetch]]
    max_wait_ms: Final[int]
    min_bytes: Final[int]
    max_bytes: Final[int]  # for all partitions
    read_committed: Final[bool] = False
    # Followers may answer too, with records that they know to be committed (KIP-392).
    from_any_replica: Final[bool] = False
    rack: Final[str] = ""  # set: name a replica in this rack that should be read instead
    listener: Final[str] = KAFKA_LISTENER  # the replica's broker must have one with this name
    first: Final[int] = 0  # the index of the partition with which reading begins
    # Partitions that this broker was confirmed to lead, with the leader epoch. Filled in while the fetch waits.
    confirmed: Final[set[tuple[str, int, LeaderEpoch]]] = field(default_factory=set)
    # Topics with aborted transactions whose records were read under read_uncommitted. Filled in by each read.
    beside_aborted: Final[list[str]] = field(default_factory=list)
    # The reader's notes on partitions without new records, by their places. Filled in when it begins to wait.
    caught_up: Final[dict[int, Any]] = field(default_factory=dict)
    min_one_batch: Final[bool] = True  # the first batch is read even if it is larger than `max_bytes`
    reads: Final[DeferredReads] = field(default_factory=DeferredReads)  # what a thread must read, or has read
    gaps: Final[Gaps] = Gaps.STORED


def end_of(records: Buffer) -> int:
    """Returns the offset after the last of these batches."""
    *_, (_, last) = batches(records)
    return last.next_offset


@dataclass(slots=True)
class FetchOutcome:
    """`records` begins with the batch that contains the requested offset, so it may start at a lower one."""

    error: Final[ErrorCode]
    message: Final[str] = ""
    high_watermark: Final[Offset | None] = None
    last_stable_offset: Final[Offset | None] = None
    log_start_offset: Final[Offset | None] = None
    # Under read_committed, the aborted transactions with batches in `records`, by first offset. Otherwise None.
    aborted_transactions: Final[Sequence[AbortedTransaction] | None] = None
    records: Final[Buffer] = b""
    # The largest epoch not above the reader's, and its end.
    diverging_epoch: Final[tuple[LeaderEpoch, Offset] | None] = None
    # Set: nothing was read, because this replica is nearer (KIP-392).
    preferred_read_replica: Final[BrokerId | None] = None
    to_be_confirmed: Final[bool] = False  # the offset is out of range if this broker still leads
    lacks_memory: Final[bool] = False  # for the next batch, which is large (`large_responses.py`)
    is_downloading: Final[bool] = False  # the records are on their way from the bucket
    deferred_bytes: Final[int] = 0  # a thread must read this much first (`log/reading/deferred_reads.py`)
    is_in_gap: Final[bool] = False  # the read has passed a part of a long gap, and the next one goes on from there

    def without_records(self) -> FetchOutcome:
        """Returns the outcome for a client that has exceeded its quota."""
        return replace(self, records=b"", aborted_transactions=None)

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


@dataclass(slots=True)
class OffsetQuery:
    """Asks one partition of a topic for the offset of a time, or of one of the special timestamps."""

    partition: Final[int]
    timestamp: Final[int]
    current_leader_epoch: Final[LeaderEpoch | None]  # None: not checked


@dataclass(slots=True)
class ListOffsetOutcome:
    """`offset` is None if there is no record at or after the requested timestamp."""

    error: Final[ErrorCode]
    message: Final[str] = ""
    timestamp: Final[int | None] = None
    offset: Final[Offset | None] = None
    leader_epoch: Final[LeaderEpoch | None] = None


@dataclass(frozen=True, slots=True)
class EpochEndOffsetOutcome:
    """Both values are None if no epoch up to the requested one is known."""

    error: ErrorCode
    leader_epoch: LeaderEpoch | None = None
    end_offset: Offset | None = None
