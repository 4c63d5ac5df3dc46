"""How far one log is compacted (rule 41)."""

from typing import Final

from ....proto.identifiers import LeaderEpoch, Offset
from ..formats.epoch_cache import EpochCache
from .log_state import LogState
from .log_storage import LogStorage

NO_LIMIT: Final = 2**63 - 1


class CompactionProgress:
    """What the cleaner and replication know about the compaction of one log."""

    def __init__(self, storage: LogStorage, state: LogState, epochs: EpochCache) -> None:
        self._storage = storage
        self._state = state
        self._epochs = epochs
        self.cleaned_to = Offset(0)
        """Compaction has processed everything below this offset (Kafka's cleaner checkpoint)."""
        self.uncleanable: str | None = None
        """Why compaction skips this log until the next start."""
        self.needed_bytes: list[int] = []
        """The sizes of the new segments for which the last compaction had no room."""
        self._attempted = range(0)  # the offsets of that compaction
        self.segment_ended_ms: int | None = None
        """When the cleaner last ended the active segment, by the monotonic clock."""

    def segment_ended(self, now_ms: int) -> None:
        """Notes that the cleaner has ended the active segment."""
        self.segment_ended_ms = now_ms

    def attempted(self, offsets: range, needed_bytes: list[int]) -> None:
        """Notes a compaction of these offsets, and the sizes of the new segments that did not fit on the disk."""
        self._attempted = offsets
        self.needed_bytes = needed_bytes

    def lacks_room(self, offsets: range, room_bytes: int) -> bool:
        """Returns True if a compaction of these offsets would read the whole log again in vain."""
        return offsets == self._attempted and bool(self.needed_bytes) and room_bytes < min(self.needed_bytes)

    def advance_to(self, offset: Offset) -> None:
        """Notes that compaction has processed everything below `offset`, in this process or in an earlier one.

        To lower that offset, use `LogCheckpoint.uncleaned_from`.
        """
        self.cleaned_to = offset
        self._storage.note_change()

    def give_up(self, reason: str) -> None:
        """Makes compaction skip this log."""
        self.uncleanable = reason

    def try_again(self) -> None:
        """Ends what `give_up` began, because the log was emptied."""
        self.uncleanable = None

    def will_be_cleaned_by(
        self, offset: Offset, epoch_of_last: LeaderEpoch | None = None, *, is_deferred: bool = False
    ) -> None:
        """Notes on disk that records may be missing from now on, because later ones below `offset` replaced them.
        `epoch_of_last` is the leader epoch of the last of those, if they are not all here yet. Blocks, unless the
        sync `is_deferred`; see `LogState`.

        :raises OSError: the disk failed.
        """
        offset = max(self.cleaned_to, offset)
        epoch = epoch_of_last if epoch_of_last is not None else self._epochs.epoch_for_offset(offset - 1)
        self._state.allow_gaps(offset, epoch or 0, is_deferred=is_deferred)
