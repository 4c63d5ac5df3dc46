"""What the checkpoints say about one log."""

from typing import Final

from ....proto.identifiers import Offset, TopicIdPartition
from ..formats.epoch_cache import EpochCache, EpochEntry
from ..log_start import LogStart
from ..segments.segment_list import SegmentList
from ..storage.compaction_progress import CompactionProgress
from ..storage.log_state import LogState
from ..unsynced import Unsynced
from .checked_checkpoint import LogFacts


class CheckpointedLog:
    """The parts of a log that the checkpointer reads."""

    def __init__(
        self,
        start: LogStart,
        segments: SegmentList,
        unsynced: Unsynced,
        state: LogState,
        epochs: EpochCache,
        compaction: CompactionProgress,
    ) -> None:
        self.storage: Final = unsynced.storage
        self.name: Final = unsynced.storage.topic_partition
        self.start: Final = start
        self.segments: Final = segments
        self.compaction: Final = compaction
        self._unsynced = unsynced
        self._state = state
        self._epochs = epochs
        # The records from the log end up to `missing_up_to` were committed, but only other replicas can still have them
        # (rule 40). It is 0 if none are missing.
        self.missing_up_to = Offset(0)
        self._missing_epoch: EpochEntry | None = None  # the log's latest leader epoch before it lost those records

    @property
    def key(self) -> TopicIdPartition:
        return TopicIdPartition(self._state.topic_id, self.name.partition)

    @property
    def recovery_point(self) -> Offset:
        """The offset below which everything is known to be on disk. Recovery after an unclean stop begins here."""
        return self._unsynced.synced_below

    def facts(self) -> LogFacts:
        """Returns what Kafka's files do not say.

        While records are missing, the epoch is the one that they had, so that the next start can recognize them.
        """
        latest_epoch = (self._missing_epoch if self.missing_up_to else None) or self._epochs.latest_entry
        return LogFacts(self._state.topic_id, self.missing_up_to, latest_epoch, self._state.durable_version)

    def records_missing(self, up_to: Offset, latest_epoch: EpochEntry | None) -> None:
        """Notes that the log lacks committed records up to this offset. With 0, they are back, or lost for good."""
        self.missing_up_to = up_to
        self._missing_epoch = latest_epoch
        self.storage.note_change()
