"""A replica's log with what both of its roles change: the high watermark, and what is known of its failures."""

import logging
from typing import Final

from ...proto.errors import KafkaStorageError
from ...proto.identifiers import LeaderEpoch, Offset
from ..log.partition_log import PartitionLog
from .epoch_state import EpochState

logger = logging.getLogger(__name__)


class ReplicaState:
    """One per replica. Methods that change the log raise KafkaStorageError if the disk fails."""

    def __init__(self, log: PartitionLog, high_watermark: Offset) -> None:
        self.log: Final = log
        self.high_watermark = high_watermark  # while this broker leads, the leader has the current value
        self.leader_epoch: LeaderEpoch | None = None
        self.epoch_state = EpochState()
        self.failure: KafkaStorageError | None = None  # why a leader is suspended, or a follower could not append
        self.is_half_emptied = False  # the disk failed while the log was being emptied

    def begin_epoch(self, leader_epoch: LeaderEpoch) -> None:
        """Forgets what held only in the last leader epoch."""
        self.leader_epoch = leader_epoch
        self.epoch_state = EpochState()
        self.failure = None

    def set_high_watermark(self, offset: Offset) -> None:
        self.high_watermark = offset

    def set_failure(self, error: KafkaStorageError | None) -> None:
        self.failure = error

    def stop_emptying(self) -> None:
        """Notes that a half emptied log has been emptied, or must be used as it is."""
        self.is_half_emptied = False

    def truncate_to(self, offset: Offset) -> None:
        """Truncates the log, and the high watermark with it."""
        logger.info(
            "truncated partition=%s epoch=%s log_end_offset=%d to=%d high_watermark=%d",
            self.log.topic_partition,
            self.leader_epoch,
            self.log.log_end_offset,
            offset,
            self.high_watermark,
        )
        try:
            self.log.truncate_to(offset)
        finally:
            self.clamp_high_watermark()

    def hide_below(self, offset: Offset) -> None:
        """Deletes the records below `offset`, where the leader's log starts.

        The logs may have diverged in records that the leader has deleted (`end_offset_for`). In that case, this
        replica's records were never committed, and must not be served, even after a restart (rule 2).
        """
        self.high_watermark = max(self.high_watermark, offset)
        self.log.advance_log_start_to(offset, at_once=True)

    def start_over(self, offset: Offset) -> None:
        """Empties the log, and lets it begin at `offset`."""
        logger.warning(
            "started_over partition=%s epoch=%s log_start_offset=%d log_end_offset=%d at=%d",
            self.log.topic_partition,
            self.leader_epoch,
            self.log.log_start_offset,
            self.log.log_end_offset,
            offset,
        )
        try:
            self.log.truncate_fully_and_start_at(offset)
        except KafkaStorageError:
            self.start_over_later()
            raise
        finally:
            self.clamp_high_watermark()
        self.failure = None

    def start_over_later(self) -> None:
        """Lets `Partition.follow` finish emptying a log that failed half-way. Until then, it accepts no records.

        This is also safe within the same leader epoch: the log end offset that the leader remembers is too old to bring
        this replica into the ISR.
        """
        if self.log.failure is not None:
            self.is_half_emptied = True
            self.epoch_state.stop_fetching()

    def clamp_high_watermark(self) -> None:
        """Keeps the high watermark within the log, even if the disk failed after the log was truncated (rule 4)."""
        self.high_watermark = min(max(self.high_watermark, self.log.log_start_offset), self.log.log_end_offset)
