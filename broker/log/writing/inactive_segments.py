"""Removes segments below the active one: a deletion drops them from the front, compaction replaces them.

Their log files are renamed at once and deleted later, when nobody can still be reading them.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

from ....proto.errors import KafkaStorageError
from ..errors import lacks_descriptors
from ..reading.log_reader import LogReader
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_swap import SegmentSwap
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from .derived_state import DerivedState

logger = logging.getLogger(__name__)

_DESCRIPTOR_WAITS_MAX: Final = 60
"""Seconds that a swap waits for a descriptor before it counts as failed."""


class InactiveSegments:
    """Changes the segments before the active one. Each log has one instance."""

    def __init__(
        self,
        storage: LogStorage,
        segments: SegmentList,
        reader: LogReader,
        derived: DerivedState,
        state: LogState,
    ) -> None:
        self._storage = storage
        self._segments = segments
        self._reader = reader
        self._derived = derived
        self._state = state
        self.deleted_files: list[str] = []  # since the last `take_deleted_files`
        self._swap: SegmentSwap | None = None
        self._names_unsynced = False

    def drop(self, count: int) -> None:
        """Removes the first `count` segments from the log.

        :raises OSError: the disk failed; some may be left.
        """
        self.settle()
        self._reader.forget_positions()
        for _ in range(count):
            self._segments.drop_first(self.deleted_files)
        self._derived.front_dropped()

    def take_deleted_files(self) -> list[str]:
        """Returns the files that were renamed since the last call. The caller removes them later."""
        files, self.deleted_files = self.deleted_files, []
        # A log may have restarted twice at the same offset.
        return [*dict.fromkeys(files), *self._derived.snapshots.take_deleted_files()]

    # -- compaction

    async def replace(self, old: Sequence[Segment], new: Segment) -> bool:
        """Replaces `old` by a compacted segment, whose files are synced; see `segment_swap.py`.

        Returns False, and changes nothing, if the log was changed meanwhile. Then the compacted segment is useless.

        :raises KafkaStorageError: the disk failed. If that happened half-way, the log has failed too; opening it again
            completes the swap.
        """
        if self._swap is not None or not self._segments.holds(old):
            return False
        swap = self._swap = SegmentSwap(self._storage.file_system, self._storage.directory, self._segments, old, new)
        end_offset = self._segments.end_of(old[-1])
        try:
            swap.prepare()
            await self._sync_folder()
            if self._swap is not swap:
                return False
            # A power failure may bring back an old summary beside the new segment. Nothing is awaited between this and
            # the switch, so no replaced segment can get a summary of the new generation.
            self._state.begin_generation()
            self._reader.forget_positions()
            self.deleted_files += swap.switch()
            self._derived.compacted(old[0].base_offset, end_offset)
            await self._sync_folder()
            if self._swap is swap:
                self.deleted_files += swap.finish()
                self._swap = None
                self._names_unsynced = True
        except OSError as error:
            if self._swap is not swap:
                return swap.switched  # the log was closed, and its folder is gone
            self._give_up(swap, error)
            raise KafkaStorageError(f"{self._storage.topic_partition}: segments not replaced: {error}") from error
        return True

    async def _sync_folder(self) -> None:
        for _ in range(_DESCRIPTOR_WAITS_MAX):
            try:
                return await asyncio.to_thread(self._storage.file_system.sync_folder, self._storage.directory)
            except OSError as error:
                if not lacks_descriptors(error):
                    raise
                logger.warning("segment_swap_waits partition=%s error=%s", self._storage.topic_partition, error)
            await asyncio.sleep(1)
        return await asyncio.to_thread(self._storage.file_system.sync_folder, self._storage.directory)

    def _give_up(self, swap: SegmentSwap, error: OSError) -> None:
        self._swap = None
        reason = f"segments were not replaced: {error}"
        if not swap.switched:
            try:
                swap.settle()
            except OSError as second:
                reason += f"; and {second}"
            else:
                return
        self._storage.fail(reason)

    def settle(self) -> None:
        """Completes a swap in progress, before another change of the log.

        :raises OSError: the disk failed.
        """
        swap, self._swap = self._swap, None
        if swap is not None:
            try:
                self.deleted_files += swap.settle()
            except OSError as error:  # half-way: only the next start can complete it
                self._storage.fail(f"segments were not replaced: {error}")
                raise
            self._names_unsynced = True

    def sync_names(self) -> None:
        """Syncs the names of replaced segments, for a clean stop.

        :raises OSError: the disk failed.
        """
        self.settle()
        if self._names_unsynced:
            self._storage.file_system.sync_folder(self._storage.directory)
            self._names_unsynced = False

    def abandon(self) -> None:
        """Leaves a swap in progress to the next start, because the files are being closed without further writes."""
        self._swap = None
