"""A follower's position in one partition, and what keeps a leader from sending records for it."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, BrokerId, LeaderEpoch, Offset
from ....proto.replication_pb2 import EpochEndOffset, ReplicaPartitionData, ReplicaPosition
from ..guard import first_batch_offset
from ..leader_replica import LeaderReplica

if TYPE_CHECKING:
    from ..partition import Partition


@dataclass(slots=True)
class Position:
    """A follower's request for one partition: where its log ends, and what it already knows."""

    leader_epoch: Final[int]
    fetch_offset: Final[Offset]
    last_fetched_epoch: Final[LeaderEpoch | None]
    high_watermark: Final[int]
    log_start_offset: Final[int]
    cleaned_by: Final[int] = 0
    cleaned_by_epoch: Final[int] = 0
    confirmed_round: Final[int] = 0
    throttled: Final[bool] = False
    clean_below: Final[int] = 0
    is_recopying: Final[bool] = False
    has_lost_start: Final[bool] = False
    log_start_only: Final[bool] = False


def fill_log_start(data: ReplicaPartitionData, partition: Partition) -> None:
    log = partition.log
    data.log_start_offset = log.log_start_offset
    data.explained_to = log.deleted_below
    data.due_ms = log.deletion_due_ms


def _skip_history(data: ReplicaPartitionData, partition: Partition, position: Position) -> ErrorCode | None:
    """Tells a follower with an empty or outdated log to start where the records in the bucket end (KIP-1023).

    The follower gets the producers' state from this leader, so that this also works while the bucket is down.
    """
    leader = partition.leader
    log = partition.log
    end_offset = partition.bucket.follower_start
    is_empty = position.log_start_offset == position.fetch_offset
    if leader is None or not (is_empty or position.fetch_offset < log.log_start_offset):
        return None
    if not end_offset or end_offset < position.fetch_offset:
        return None
    known = leader.uploaded_producers
    if known is None or known[0] != end_offset:
        leader.request_producers()
        return ErrorCode.OFFSET_NOT_AVAILABLE if position.fetch_offset < end_offset else None
    data.producers = known[1]
    if position.fetch_offset == end_offset:
        return None
    if end_offset == partition.bucket.uploaded_below:
        data.log_start_offset = data.explained_to = end_offset
        data.due_ms = 0
    return ErrorCode.OFFSET_OUT_OF_RANGE


def _is_damaged_at(partition: Partition, offset: int) -> bool:
    return any(damaged.first_offset <= offset < damaged.end_offset for damaged in partition.log.damaged_ranges)


def error_or_divergence(
    partition: Partition, position: Position, broker_id: BrokerId
) -> ErrorCode | EpochEndOffset | None:
    """Returns OFFSET_OUT_OF_RANGE, or the point where the logs diverge (KIP-320), or None if the position is valid."""
    log = partition.log
    if position.fetch_offset < log.log_start_offset:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    if position.last_fetched_epoch is not None:
        epoch, end_offset = log.end_offset_for_epoch(position.last_fetched_epoch)
        if epoch is None:
            return ErrorCode.OFFSET_OUT_OF_RANGE
        if epoch < position.last_fetched_epoch or end_offset < position.fetch_offset:
            return EpochEndOffset(epoch=epoch, end_offset=end_offset)
        has_more_below = position.log_start_offset < log.log_start_offset == position.fetch_offset
        if has_more_below and _may_have_diverged(partition, position, broker_id):
            return EpochEndOffset(epoch=epoch, end_offset=end_offset)
        if position.cleaned_by > position.fetch_offset:
            # The follower has copied a compacted range, but not yet the newer records that replaced the removed ones.
            # An unclean election may have dropped those from this log. Then the follower lacks records and must not
            # count as in sync, so it is told where the logs diverge.
            epoch, end_offset = log.end_offset_for_epoch(LeaderEpoch(position.cleaned_by_epoch))
            if epoch is not None and (epoch < position.cleaned_by_epoch or end_offset < position.cleaned_by):
                return EpochEndOffset(epoch=epoch, end_offset=end_offset)
    return ErrorCode.OFFSET_OUT_OF_RANGE if position.fetch_offset > log.log_end_offset else None


def _may_have_diverged(partition: Partition, position: Position, broker_id: BrokerId) -> bool:
    """Returns True if the logs may have diverged in records that this leader has already deleted.

    That is possible if the follower's last epoch is older than all that the leader knows, and its position has not been
    accepted in this leader epoch yet. Its records may then never have been committed.
    """
    earliest = partition.log.earliest_epoch
    leader = partition.leader
    follower = None if leader is None else leader.state.followers.get(broker_id)
    return (
        position.last_fetched_epoch is not None
        and earliest is not None
        and position.last_fetched_epoch < earliest
        and (follower is None or follower.log_end_offset < position.fetch_offset)
    )


def answer_obstacle(data: ReplicaPartitionData, partition: Partition, position: Position, broker_id: BrokerId) -> bool:
    """Fills in the leader's offsets. If the follower cannot go on from its position, it says why and returns True."""
    leader = partition.leader
    if partition.log.log_start_offset:
        fill_log_start(data, partition)
    data.high_watermark = partition.high_watermark if leader is None else leader.state.high_watermark
    obstacle: ErrorCode | EpochEndOffset | None = _refusal(partition, position)
    if obstacle is None and partition.bucket.history is not None and partition.bucket.history.may_be_tiered:
        obstacle = _skip_history(data, partition, position)
    obstacle = obstacle or error_or_divergence(partition, position, broker_id)
    if isinstance(obstacle, ErrorCode):
        data.error_code = obstacle
        return True
    if obstacle is not None and _is_damaged_at(partition, obstacle.end_offset):
        # In a damaged range, the end of an epoch may be a guess, and the follower may have the only intact copy
        # (rule 39). So it must not truncate. It could not copy anything before the repair anyway.
        data.error_code = ErrorCode.KAFKA_STORAGE_ERROR
        return True
    if obstacle is not None:
        data.diverging_epoch.CopyFrom(obstacle)
        data.gap_end_offset = first_batch_offset(partition.log, Offset(obstacle.end_offset))
        return True
    if position.is_recopying:
        partition.compaction.answer_recopy(data, broker_id, position.fetch_offset)
        return True
    return False


def _refusal(partition: Partition, position: Position) -> ErrorCode | None:
    if partition.failure is not None:
        return ErrorCode.KAFKA_STORAGE_ERROR
    epoch = partition.leader_epoch
    if epoch is None or epoch < position.leader_epoch:
        return ErrorCode.UNKNOWN_LEADER_EPOCH
    if epoch > position.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    return None if partition.leader is not None else ErrorCode.NOT_LEADER_OR_FOLLOWER


def leader_for(partition: Partition, position: Position) -> LeaderReplica | None:
    """Returns the leader replica if this broker leads in the position's epoch, otherwise None (rule 11)."""
    if partition.failure is not None or partition.leader_epoch != position.leader_epoch:
        return None
    return partition.leader


def position_of(asked: ReplicaPosition) -> Position:
    """Reads a position from a request."""
    return Position(
        asked.current_leader_epoch,
        Offset(asked.fetch_offset),
        None if asked.last_fetched_epoch == NONE_ID else LeaderEpoch(asked.last_fetched_epoch),
        asked.high_watermark,
        asked.log_start_offset,
        asked.cleaned_by,
        asked.cleaned_by_epoch,
        asked.confirmed_round,
        asked.throttled,
        asked.clean_below,
        asked.is_recopying,
        asked.has_lost_start,
    )
