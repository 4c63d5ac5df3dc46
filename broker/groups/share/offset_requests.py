"""Requests and results for describing and changing the offsets of a share group, for both listeners. Pure."""

from typing import TYPE_CHECKING, NamedTuple

from ....proto.errors import ErrorCode

if TYPE_CHECKING:
    from ...shares.delivery import Progress
    from ...shares.stored_state import Snapshot


class DescribedPartition(NamedTuple):
    topic: str
    partition: int
    error: ErrorCode = ErrorCode.NONE
    is_known: bool = False  # the group has subscribed to it, or an operator has set its offset
    snapshot: Snapshot | None = None  # only without progress; None if it has had no leader since the group subscribed
    progress: Progress | None = None  # None: not asked for, or the leader did not answer


class DescribedOffsets(NamedTuple):
    error: ErrorCode
    message: str = ""
    partitions: tuple[DescribedPartition, ...] = ()


class PartitionReset(NamedTuple):
    topic: str
    partition: int
    snapshot: Snapshot | None  # None: begin to read the whole topic, and keep the offsets that it has already


class Outcome(NamedTuple):
    error: ErrorCode = ErrorCode.NONE
    message: str = ""


class ChangedOffsets(NamedTuple):
    """Without an error for the group, there is one outcome for each partition or topic of the request."""

    error: ErrorCode
    message: str = ""
    outcomes: tuple[Outcome, ...] = ()
