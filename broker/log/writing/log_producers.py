"""The state of a log's producers, which a truncation or a repair rebuilds from a snapshot and the batches."""

from ....proto.identifiers import Offset
from ..integrity.damage import LogDamage
from ..log_start import LogStart
from ..producers.open_transactions import AbortMarker
from ..producers.producer_replay import OnAbort, ProducerReplay
from ..producers.producer_snapshots import ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..segments.segment_list import SegmentList
from ..storage.log_offsets import LogOffsets
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage


class LogProducers:
    """One per log. Do not keep `states`, because it is replaced."""

    def __init__(
        self,
        states: ProducerStates,
        snapshots: ProducerSnapshots,
        start: LogStart,
        offsets: LogOffsets,
        segments: SegmentList,
        state: LogState,
        damage: LogDamage,
        storage: LogStorage,
    ) -> None:
        self.states = states
        self._snapshots = snapshots
        self._start = start
        self._offsets = offsets
        self._segments = segments
        self._state = state
        self._damage = damage
        self._storage = storage

    def replay(self) -> ProducerReplay:
        """Returns the replay for the log as it is now."""
        has_gaps = self._state.has_gaps
        may_end_in_gap = has_gaps and not self._segments.active.damage
        return ProducerReplay(self._start.offset, has_gaps, self._offsets.end if may_end_in_gap else None)

    def rebuild(self, trusted: Offset, on_abort: OnAbort) -> None:
        """Rebuilds `states`; see `ProducerSnapshots.state_at`. Blocks.

        :raises OSError: the disk failed.
        """
        self.states = self._snapshots.state_at(
            self.replay(), self._segments, self._offsets.end, trusted, on_abort, self._damage.missed_by_replay
        )

    def take(self, snapshot: bytes) -> None:
        """Stores the snapshot of another replica, and goes on from it.

        :raises OSError, CorruptFileError: the disk failed, or the snapshot is damaged.
        """
        states = ProducerStates.decode(snapshot, self._offsets.end)
        self._snapshots.write(states, sync=False)
        if len(states):
            self._snapshots.sync(states.end_offset)
        self.states = states

    def find_abort_markers(self, base_offset: int) -> list[AbortMarker]:
        """Reads the abort markers of a segment from its batches."""
        if self._storage.closed:
            raise FileNotFoundError("the log has been removed")
        return self._snapshots.aborts_in(self.replay(), self._segments, base_offset)
