"""Begins a new segment at the end of a log, with a snapshot of the producers' state where it begins."""

from functools import partial
from typing import Final

from ....node.process.time_slice import TimeSlice, next_turn
from ..integrity.lost_files import LostFiles
from ..integrity.summaries import Summaries
from ..log_config import LogConfig
from ..segments.segment import RELATIVE_OFFSET_MAX, Segment
from ..segments.segment_list import SegmentList
from ..storage.log_storage import LogStorage
from ..storage.rolling import Rolling, UnpreparedAppend
from ..unsynced import Unsynced
from .derived_state import DerivedState

_POSITION_MAX: Final = 2**31 - 1
"""An index cannot point to a batch that begins later in its segment."""


class SegmentRoller:
    """One per log. `storage/rolling.py` says how a roll avoids waiting for the disk."""

    def __init__(
        self,
        storage: LogStorage,
        segments: SegmentList,
        derived: DerivedState,
        summaries: Summaries,
        unsynced: Unsynced,
        lost_files: LostFiles,
    ) -> None:
        self._storage = storage
        self._segments = segments
        self._derived = derived
        self._summaries = summaries
        self._unsynced = unsynced
        self._lost_files = lost_files
        self._prepared_to_roll: Segment | None = None

    async def prepare(self) -> None:
        """Does the slow parts of the next roll beside other work, and returns when it is this log's turn to roll.

        The append that follows reports a failure of the disk.
        """
        segment = self._segments.active
        if self._unsynced.needs_first_name:
            await next_turn()
            await self._unsynced.sync_first_name()
        await next_turn()
        time_slice = TimeSlice()
        while self._derived.producers.draft_snapshot():
            await time_slice.pause()
        self._prepared_to_roll = segment

    def require_prepared(self) -> None:
        """Raises `UnpreparedAppend` unless `prepare` has run for the active segment."""
        if self._prepared_to_roll is not self._segments.active:
            raise UnpreparedAppend(self.prepare)

    def may_roll(self, rolling: Rolling, last_offset: int, *, is_marker: bool) -> bool:
        """Returns False if a batch that needs a new segment goes into the old one, because it cannot wait.

        A sync may then be due.
        """
        active = self._segments.active
        exceeds_index = last_offset - active.base_offset > RELATIVE_OFFSET_MAX or active.size > _POSITION_MAX
        if rolling is Rolling.AT_ONCE or exceeds_index:
            return True
        if is_marker:
            return False
        if not self._unsynced.needs_first_name or self._prepared_to_roll is active:
            return True
        self._unsynced.want_all()
        return False

    def begin_segment(self, base_offset: int, config: LogConfig, now_ms: int, *, to_delete: bool = False) -> Segment:
        """Begins a new segment. Set `to_delete` if the old one is about to be deleted. A sync is then due.

        :raises OSError: the disk failed; the old segment stays active.
        """
        self._lost_files.restore_folder()
        self._prepared_to_roll = None
        if not to_delete:
            self._unsynced.require_first_name()
        old = self._segments.active
        roll = partial(self._roll_once, base_offset, config, now_ms, to_delete)
        segment = self._storage.pool.with_descriptor_retry(roll)
        if not to_delete:
            self._summaries.write(old)
        self._summaries.count_unsummarized()
        return segment

    def new_segment(self, base_offset: int, config: LogConfig, now_ms: int) -> Segment:
        """Returns a segment without files."""
        storage = self._storage
        return Segment(storage.file_system, storage.pool, storage.directory, base_offset, config, now_ms)

    def _roll_once(self, base_offset: int, config: LogConfig, now_ms: int, to_delete: bool) -> Segment:
        old = self._segments.active
        if not to_delete:  # otherwise the disk may be full until it is deleted
            old.write_indexes(final=True)
        self._derived.rolled(base_offset, to_delete=to_delete)
        segment = self.new_segment(base_offset, config, now_ms)
        try:
            segment.create()
        except OSError:
            self._remove_stillborn(segment)
            raise
        self._segments.add(segment)
        old.unload_indexes()
        return segment

    def _remove_stillborn(self, segment: Segment) -> None:
        """Removes the new segment of a roll that has failed.

        The old segment may grow past this one's base offset, so the next start must not find this one.
        """
        try:
            segment.remove()
        except OSError as error:
            self._storage.fail(f"an incomplete new segment could not be removed: {error}")
