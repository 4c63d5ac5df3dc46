"""Begins a new segment at the end of a log, with a snapshot of the producers' state where it begins."""

from __future__ import annotations

from ..log_config import LogConfig
from ..producers.producer_snapshots import ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..storage.log_storage import LogStorage


class SegmentRoller:
    """One per log."""

    def __init__(self, storage: LogStorage, segments: SegmentList, snapshots: ProducerSnapshots) -> None:
        self._storage = storage
        self._segments = segments
        self._snapshots = snapshots

    def new_segment(self, base_offset: int, config: LogConfig, now_ms: int) -> Segment:
        """Returns a segment without files."""
        storage = self._storage
        return Segment(storage.file_system, storage.pool, storage.directory, base_offset, config, now_ms)

    def roll(
        self, states: ProducerStates, base_offset: int, config: LogConfig, now_ms: int, *, to_delete: bool
    ) -> Segment:
        """Returns the new active segment. `to_delete`: the old one is deleted next.

        :raises OSError: the disk failed; the old segment stays active.
        """
        return self._storage.pool.with_descriptor_retry(
            lambda: self._roll_once(states, base_offset, config, now_ms, to_delete)
        )

    def _roll_once(
        self, states: ProducerStates, base_offset: int, config: LogConfig, now_ms: int, to_delete: bool
    ) -> Segment:
        old = self._segments.active
        if not to_delete:  # otherwise the disk may be full until it is deleted
            old.write_indexes(final=True)
        states.advance_to(base_offset)
        if to_delete:
            self._snapshots.write_within(states, old.base_offset)
        else:
            self._snapshots.write(states, sync=False)
        self._snapshots.keep_only({*(segment.base_offset for segment in self._segments), base_offset})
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
