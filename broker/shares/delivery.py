"""The values that a partition leader exchanges with the members and coordinators of share groups. Pure."""

from collections.abc import Sequence
from enum import IntEnum
from typing import NamedTuple

from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicIdPartition


class AcknowledgeType(IntEnum):
    """With Kafka's numbers (KIP-932, KIP-1222)."""

    GAP = 0  # there is no record at this offset
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4
    RETURN = 5  # Klamm's own: released without having been worked on, so the delivery does not count


class Acknowledgement(NamedTuple):
    """The outcome for a range of offsets, including both ends."""

    first_offset: int
    last_offset: int
    type: AcknowledgeType
    reason: str = ""  # for the dead letter, if there is one; Kafka's protocol has none
    delay_ms: int = 0  # RELEASE: if not 0, the pause instead of the back-off; then the delivery does not count


class AcquiredRange(NamedTuple):
    """Offsets that a member has just acquired, including both ends."""

    first_offset: int
    last_offset: int
    delivery_count: int  # 1 at the first attempt


class Claim(NamedTuple):
    """A member's statement that it is working on a record which an earlier leader has delivered."""

    offset: int
    batch_epoch: int  # the leader epoch in which the record was written; with the offset, it identifies the record
    delivery_count: int


class FetchLimits(NamedTuple):
    max_records: int
    is_strict: bool  # False: `max_records` may be rounded up to whole batches (KIP-1206)
    max_bytes: int  # the first batch is sent even if it is larger
    min_bytes: int
    max_wait_ms: int


class Acquisition(NamedTuple):
    """What a member got of one partition. The batches may hold further records, which it must skip."""

    partition: TopicIdPartition
    error: ErrorCode
    batches: bytes = b""
    ranges: tuple[AcquiredRange, ...] = ()


class LogSlice(NamedTuple):
    """The offsets of one read from the log. Offsets in this range that are in no batch are never delivered."""

    start_offset: int  # where the read began: what `next_offset` returned
    end_offset: int  # after the last batch that was read
    # First and last offsets, without control, empty and aborted batches. A compacted batch has a pair for each part.
    batches: Sequence[tuple[int, int]]


class Demand(NamedTuple):
    """What one member asks of one partition."""

    member_id: str
    max_records: int
    is_strict: bool = False  # False: rounded up to whole batches
    held: int = 0  # its records in all partitions of this broker, with those of the response so far
    load: float = 0.0  # their weight (`isolation.py`)
    is_weighted: bool | None = None  # whether the records of the response have weights; None while it is empty


class DeadLetterRange(NamedTuple):
    """Records whose dead letters must be written, including both ends of the range."""

    first_offset: int
    last_offset: int
    delivery_count: int
    reason: str


class Progress(NamedTuple):
    """How far a share group is in one partition. All but the offsets are numbers of records."""

    start_offset: int
    end_offset: int  # the high watermark, or the last stable offset under read_committed
    lag: int  # not final yet: the sum of the next four
    waiting: int  # could be delivered now
    in_work: int
    delayed: int  # in the pause before their next attempt
    archiving: int  # their dead letters are not written yet
    attempts: tuple[int, ...] = ()  # at index n: how many that are not final have been delivered n + 1 times; up to 100
    problem: str = ""  # why dead letters, or copies for the ladder, cannot be written
    deleted: int = 0  # deleted from the log before they were final, since the group began or was reset
    is_expiring: bool = False  # the oldest one that is not final has reached half of the topic's retention
    first_offset_in_work: int = 0  # 0 if none is in work
