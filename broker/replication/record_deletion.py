"""Deletes the oldest records of partitions that this broker leads (DeleteRecords, KIP-107).

The leader moves its log start offset at once, so that consumers can no longer read the records. Then the followers move
theirs. The response contains the low watermark, and waits until every replica that is alive or may be elected has
stored the new start, or the time is up. So the records do not return after a kill or an election, nor after a power
failure unless the topic's syncs are off.

In a tiered topic the start is in the metadata, so the controllers commit it first.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from ...base.clock import Clock
from ...cluster.topic_names import is_internal_topic
from ...node.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import Offset, TopicPartition

if TYPE_CHECKING:
    from .leader_replica import LeaderReplica
    from .partition import Partition

TO_HIGH_WATERMARK: Final = -1
"""Stands for an offset: delete all committed records."""
_LOOK_AGAIN_MS: Final = 200
"""How often to check whether a follower that is being waited for is still alive."""

type FindLeading = Callable[[TopicPartition], "tuple[Partition, LeaderReplica] | ErrorCode"]
type CommitStart = Callable[["Partition", Offset], Awaitable[ErrorCode]]


@dataclass(frozen=True, slots=True)
class RecordDeletion:
    """Asks to delete the records below `before_offset`, or below the high watermark if that is -1."""

    topic_partition: TopicPartition
    before_offset: int


@dataclass(frozen=True, slots=True)
class RecordDeletionOutcome:
    """`low_watermark` is the lowest log start offset of all live replicas. After REQUEST_TIMED_OUT it is too low."""

    error: ErrorCode
    low_watermark: Offset | None = None


@dataclass(slots=True)
class _Waiting:
    index: int
    partition: Partition
    leader: LeaderReplica
    required: Offset


async def delete_records(
    deletions: Sequence[RecordDeletion],
    timeout_ms: int,
    find_leading: FindLeading,
    clock: Clock,
    commit_start: CommitStart | None = None,
) -> list[RecordDeletionOutcome]:
    """Deletes records. Returns the outcome for each partition, in the order of `deletions`."""
    outcomes: list[RecordDeletionOutcome] = []
    waiting: list[_Waiting] = []
    time_slice = TimeSlice()
    for index, deletion in enumerate(deletions):
        await time_slice.pause()
        begun = await _begin(deletion, find_leading, commit_start)
        if isinstance(begun, ErrorCode):
            outcomes.append(RecordDeletionOutcome(begun))
            continue
        begun.index = index
        waiting.append(begun)
        # The outcome if the replicas do not follow in time.
        outcomes.append(RecordDeletionOutcome(ErrorCode.REQUEST_TIMED_OUT, begun.leader.low_watermark))
    deadline_ms = clock.monotonic_ms() + timeout_ms
    moved = asyncio.Event()
    try:
        while True:
            moved.clear()
            unfinished = []  # not `waiting` itself: if this is cancelled, all listeners must be removed
            for pending in waiting:
                if not _finished(pending, outcomes, moved.set):
                    unfinished.append(pending)
                await time_slice.pause()
            waiting = unfinished
            remaining_ms = deadline_ms - clock.monotonic_ms()
            if not waiting or remaining_ms <= 0:
                return outcomes
            try:
                async with asyncio.timeout(min(remaining_ms, _LOOK_AGAIN_MS) / 1000):
                    await moved.wait()
            except TimeoutError:
                continue
    finally:
        for pending in waiting:
            pending.leader.log_starts.listeners.pop(moved.set, None)


async def _begin(
    deletion: RecordDeletion, find_leading: FindLeading, commit_start: CommitStart | None
) -> _Waiting | ErrorCode:
    """Moves the leader's log start offset, or returns the error that prevents it."""
    if is_internal_topic(deletion.topic_partition.topic):
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    leading = find_leading(deletion.topic_partition)
    if isinstance(leading, ErrorCode):
        return leading
    partition, leader = leading
    if partition.config.compacted and not partition.config.deleted and not partition.config.klamm_copy_of:
        return ErrorCode.POLICY_VIOLATION  # compaction promises to keep the last record of each key
    wanted = deletion.before_offset
    offset = partition.high_watermark if wanted == TO_HIGH_WATERMARK else Offset(wanted)
    if not 0 <= offset <= partition.high_watermark:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    if partition.config.tiered or (partition.bucket.history is not None and partition.bucket.history.may_be_tiered):
        if error_code := await commit_start(partition, offset) if commit_start else ErrorCode.KAFKA_STORAGE_ERROR:
            return error_code
        if partition.leader is not leader:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
    try:
        leader.advance_log_start_to(offset)
    except KafkaStorageError as error:
        partition.suspend(error)
        return error.error_code
    return _Waiting(0, partition, leader, offset)


def _finished(waiting: _Waiting, outcomes: list[RecordDeletionOutcome], listener: Callable[[], None]) -> bool:
    leader = waiting.partition.leader
    waiting.leader.log_starts.listeners.pop(listener, None)
    if leader is None:
        outcomes[waiting.index] = RecordDeletionOutcome(waiting.partition.closed or ErrorCode.NOT_LEADER_OR_FOLLOWER)
        return True
    waiting.leader = leader
    low_watermark = leader.low_watermark
    if low_watermark >= waiting.required:
        outcomes[waiting.index] = RecordDeletionOutcome(
            ErrorCode.NONE, min(low_watermark, waiting.partition.start_offset)
        )
        return True
    leader.log_starts.listeners[listener] = None
    return False
