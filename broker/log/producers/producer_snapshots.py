"""The `.snapshot` files of a log: the producer state at an offset, which is the name of the file.

The log writes one at the start of each segment, and one at its end on a clean stop. To get the state at any offset,
take the latest snapshot at or before it, and replay the batches in between (`producer_replay.py`).

When a broker fails, hundreds of logs are truncated at once. To keep the reading short then, the active segment has
extra snapshots until it is rolled: many near its end, where most truncations fall, and fewer further away.

The summary of the active segment needs a snapshot where it ends (`summaries.py`). If that is none of the above, it is
an *interim* snapshot, which stays only until the next summary.

The check for idle producers adds an extra snapshot at the log end, or replaces the one there (`producer_expiry.py`).
"""

import logging
from bisect import bisect_right, insort
from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from typing import Final

from ....node.process.file_system import (
    FileSystem,
    is_out_of_space,
    remove_if_present,
    sync_file,
    write_all,
    write_file_atomically,
)
from ....proto.identifiers import Offset
from ..errors import CorruptFileError
from ..formats.checked_file import read_small_file
from ..formats.file_names import DELETED_SUFFIX, file_name
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..segments.segment_scan import DamagedRange
from .open_transactions import AbortMarker
from .producer_replay import CheckedPart, OnAbort, ProducerReplay
from .producer_state import ProducerStates

logger = logging.getLogger(__name__)

SNAPSHOT_SUFFIX: Final = ".snapshot"
_DISTANCE_BYTES: Final = 8 << 20
"""The distance between two snapshots in the active segment."""
_DISTANCE_BATCHES: Final = 5_000
"""A snapshot is also due after this many batches, however small, because each header takes microseconds to read."""
_WEIGHT: Final = 500
"""The distance is at least this many times a snapshot's size: with thousands of producers, one takes milliseconds."""
_SUMMARIES_PER_DISTANCE: Final = 40
"""A summary is worth writing after this fraction of the distance: 125 small batches, which a start reads in about the
time that it needs to open a log."""
_SUMMARY_WEIGHT: Final = 100
"""Like `_WEIGHT`, for the distance between two summaries."""
_NEAREST_BYTES: Final = 256 << 10
"""A start that skips a segment's batches writes no extra snapshot closer to its end than this."""
_WITHIN_MAX: Final = 16
"""The most extra snapshots in the active segment. A roll has to rename them all while an append waits."""


class ProducerSnapshots:
    """The files, by offset."""

    def __init__(
        self, file_system: FileSystem, folder: str, offsets: list[int], on_rebuilt: Callable[[object], None]
    ) -> None:
        self._file_system = file_system
        self._on_rebuilt = on_rebuilt
        self._folder = folder
        self._offsets = sorted(offsets)
        self._unsynced: set[int] = set()
        self._deleted_files: list[str] = []
        self.batch_weight = _DISTANCE_BYTES // _DISTANCE_BATCHES  # added to the size of each batch
        self.due_in = _DISTANCE_BYTES  # bytes until the next snapshot in the active segment
        self._unsummarized = 0  # bytes of the active segment that no summary covers, with the weight of their batches
        self._size_bytes = 0  # of the last snapshot that was written
        self._interim: int | None = None

    def relocate(self, directory: str) -> None:
        """Goes on with a copy of the log's folder."""
        self._folder = directory

    def is_synced_at(self, offset: int) -> bool:
        """Returns True if the latest snapshot is at `offset`, and on disk."""
        return self._offsets[-1:] == [offset] and offset not in self._unsynced

    def latest_up_to(self, offset: int) -> int:
        """Returns the offset of the latest snapshot at or before `offset`; 0 if there is none."""
        index = bisect_right(self._offsets, offset)
        return self._offsets[index - 1] if index else 0

    def path(self, offset: int) -> str:
        """Returns the path of the snapshot at `offset`."""
        return f"{self._folder}/{file_name(offset, SNAPSHOT_SUFFIX)}"

    def write(self, states: ProducerStates, *, sync: bool) -> None:
        """Writes a snapshot at `states.end_offset`, where a segment begins or the log is closed.

        :raises OSError: the disk failed.
        """
        offset = states.end_offset
        data = states.encode(with_idle_times=True)
        self._size_bytes = len(data)
        self.due_in = max(_DISTANCE_BYTES, _WEIGHT * len(data))
        if offset == self._interim:
            self._interim = None
        path = self.path(offset)
        self._unsynced.add(offset)
        descriptor = self._file_system.open(path, create=True)
        if offset not in self._offsets:  # even if a later step fails: a truncation must find the file
            insort(self._offsets, offset)
        try:
            write_all(self._file_system, descriptor, data, 0)
            # Not to 0 before the write: ext4 would then send the file to the disk when it is closed.
            self._file_system.truncate(descriptor, len(data))
            if sync:
                self._file_system.sync(descriptor)
                self._unsynced.discard(offset)
        finally:
            self._file_system.close(descriptor)

    def sync(self, offset: int) -> None:
        """Syncs the snapshot at this offset. Call this for a snapshot that no batches on this disk can replace.

        :raises OSError: the disk failed.
        """
        with suppress(FileNotFoundError):
            sync_file(self._file_system, self.path(offset))
            self._file_system.sync_folder(self._folder)

    def write_last(self, states: ProducerStates, end_offset: int) -> None:
        """Spares the next start from reading batches. If the disk is full, the file may be torn, which is detected.

        :raises OSError: the disk failed otherwise.
        """
        try:
            if states.has_aged and end_offset in self._offsets:
                # Not in place: if the segments were deleted, this file is all that is known of their producers.
                write_file_atomically(self._file_system, self.path(end_offset), states.encode(with_idle_times=True))
                if end_offset in self._unsynced:  # a power failure must not bring back the file that it has replaced
                    self._file_system.sync_folder(self._folder)
            elif not self.is_synced_at(end_offset):
                self.write(states, sync=True)
        except OSError as error:
            if not is_out_of_space(error):
                raise
            logger.warning("producer_snapshot_not_written path=%s error=%s", self.path(end_offset), error)

    def count_appended(self, size_bytes: int, batches: int) -> bool:
        """Counts batches that were appended. Returns True if it is time for `write_within`."""
        weight = size_bytes + batches * self.batch_weight
        self._unsummarized += weight
        self.due_in -= weight
        return self.due_in <= 0

    def set_unsummarized(self, size_bytes: int, batches: int) -> None:
        """Notes how much of the active segment no summary covers."""
        self._unsummarized = size_bytes + batches * self.batch_weight

    @property
    def is_summary_due(self) -> bool:
        """True if the active segment has grown enough to be worth a new summary, and the snapshot for it."""
        distance = max(_DISTANCE_BYTES // _SUMMARIES_PER_DISTANCE, _SUMMARY_WEIGHT * self._size_bytes)
        return self._unsummarized >= distance

    def write_interim(self, states: ProducerStates, base_offset: int) -> int | None:
        """Writes an interim snapshot like `write_within`, unless there is a snapshot at that offset.

        Returns the offset of the interim one that it replaces. Pass that to `discard_interim` after the summary.
        """
        if states.end_offset in self._offsets:
            return None
        due_in = self.due_in
        self.write_within(states, base_offset)
        self.due_in = due_in
        replaced, self._interim = self._interim, states.end_offset
        return replaced if replaced is not None and base_offset < replaced < states.end_offset else None

    def discard_interim(self, offset: int) -> None:
        """Discards a snapshot that no summary needs any more. A failure only leaves the file to the next roll."""
        if offset in self._offsets:
            with suppress(OSError):
                self._discard(offset)
                self._offsets.remove(offset)

    def write_within(self, states: ProducerStates, base_offset: int) -> None:
        """Writes an extra snapshot within the segment that begins at `base_offset`. If there are many, another one is
        removed. A failure only means that a later truncation has to read more.
        """
        try:
            self.write(states, sync=False)
            self._thin_out(base_offset)
        except OSError as error:
            logger.warning("producer_snapshot_not_written path=%s error=%s", self.path(states.end_offset), error)

    def adopt(self, path: str, offset: int, active: Segment) -> None:
        """Renames a synced file to be the snapshot at `offset`, which lies in the active segment.

        :raises OSError: the disk failed.
        """
        self._file_system.replace(path, self.path(offset))
        if offset == self._interim:
            self._interim = None
        if offset not in self._offsets:
            insort(self._offsets, offset)
            self._thin_out(active.base_offset, None if active.summary is None else active.summary.end_offset)

    def _thin_out(self, base_offset: int, needed: int | None = None) -> None:
        """Discards one extra snapshot if there are too many, but not the one at the offset `needed`."""
        within = [offset for offset in self._offsets if offset > base_offset]
        if len(within) > _WITHIN_MAX:
            candidates = [offset for offset in within if offset != needed]
            spare = candidates[_most_spare([base_offset, *candidates])]
            self._offsets.remove(spare)
            self._discard(spare)

    def load_latest(self, start_offset: int, end_offset: int) -> ProducerStates:
        """Returns the latest valid snapshot up to `end_offset`, or an empty state at `start_offset`.

        Removes snapshots that are past `end_offset` or cannot be read: they describe a log that no longer exists.
        """
        while self._offsets:
            offset = self._offsets[-1]
            if offset < start_offset:
                break
            if offset > end_offset:
                self.remove_between(offset, offset + 1)
            elif (states := self._read(offset)) is not None:
                return states
        return ProducerStates(Offset(start_offset))

    def read_latest(self, start_offset: int, end_offset: int) -> ProducerStates:
        """Reads the state like `load_latest`, but keeps the snapshots past `end_offset`."""
        earlier = map(
            self._read, [offset for offset in reversed(self._offsets) if start_offset <= offset <= end_offset]
        )
        return next((states for states in earlier if states is not None), ProducerStates(Offset(start_offset)))

    def read_at(self, offset: int) -> ProducerStates | None:
        """Returns the snapshot at `offset`, or None if there is no intact one. It removes a damaged one.

        :raises OSError: the disk failed.
        """
        return self._read(offset) if offset in self._offsets else None

    def verify(self, offset: int) -> bool:
        """Returns True if an intact snapshot is at `offset`. It removes a damaged one.

        :raises OSError: the disk failed.
        """
        return self.read_at(offset) is not None

    def _read(self, offset: int) -> ProducerStates | None:
        """Removes a damaged snapshot. The state at its offset then comes from an earlier one and the batches."""
        path = self.path(offset)
        try:
            return ProducerStates.decode(read_small_file(self._file_system, path), Offset(offset))
        except (CorruptFileError, FileNotFoundError) as error:
            logger.warning("producer_snapshot_corrupt path=%s error=%s", path, error)
            self._on_rebuilt(f"{path} is damaged or missing")
            self.remove_between(offset, offset + 1)
            return None

    def state_at(
        self,
        replay: ProducerReplay,
        segments: SegmentList,
        end_offset: Offset,
        trusted: Offset,
        on_abort: OnAbort,
        on_damage: Callable[[DamagedRange, int], None],
        checked: Mapping[int, CheckedPart] | None = None,
        without_producers: Container[int] = (),
    ) -> ProducerStates:
        """Returns the producer state at the log end, from the latest snapshot up to `trusted` and the batches after
        it. Calls `on_abort` with each aborted transaction that ended there. Calls `on_damage` with each range that
        waits for a repair, and the offset where the replay has begun.

        The batches are checked, except in the parts that `checked` has for the base offsets of segments. The segments
        in `without_producers` are not read at all.
        """
        first = segments.base_offset
        states = self.load_latest(first, min(max(trusted, first), end_offset))
        begin = states.end_offset
        self.due_in = _DISTANCE_BYTES
        if begin == end_offset:
            return states
        is_complete = True  # a later start would trust a snapshot that lacks batches
        for segment in segments.from_offset(begin):
            is_active = segment is segments.active
            end = end_offset if is_active else segments.end_of(segment)
            if segment.base_offset in without_producers:
                if is_active and is_complete:
                    self._write_unchanged(states, segment)
                states.advance_to(end)
                continue
            # If earlier segments had to be read, write a snapshot at once, so that they are not read again.
            self.due_in = _DISTANCE_BYTES if states.end_offset == begin else 0
            checked_part = None if checked is None else checked.get(segment.base_offset)
            for part in replay.run(states, segment, end, on_abort, checked=checked_part):
                if isinstance(part, DamagedRange):
                    is_complete = False
                    on_damage(part, begin)
                    continue
                if self.due_in <= 0 and is_active and is_complete:
                    self.write_within(states, segment.base_offset)
                self.due_in -= part.size_bytes + self.batch_weight
        return states

    def _write_unchanged(self, states: ProducerStates, segment: Segment) -> None:
        """Writes extra snapshots within a segment that changes no producer, each half as far from its end."""
        distance = segment.size // 2
        while distance >= _NEAREST_BYTES:
            last_offsets = segment.indexed(segment.size - distance, distance // 2).values()
            end_offset = next(iter(last_offsets), -1) + 1
            if end_offset > states.end_offset:
                states.advance_to(end_offset)
                self.write_within(states, segment.base_offset)
            distance //= 2

    def aborts_in(self, replay: ProducerReplay, segments: SegmentList, base_offset: int) -> list[AbortMarker]:
        """Finds the aborted transactions whose markers lie in the segment that begins at `base_offset`, in its batches
        and those since the latest snapshot before it. Damaged batches are skipped; the caller must look for them.
        """
        markers: list[AbortMarker] = []

        def on_abort(segment_base_offset: int, marker: AbortMarker) -> None:
            if segment_base_offset == base_offset:
                markers.append(marker)

        states = self.read_latest(segments.base_offset, base_offset)
        for segment in segments.from_offset(states.end_offset):
            if segment.base_offset > base_offset:
                break
            end = None if segment is segments.active else segments.end_of(segment)
            for _ in replay.run(states, segment, end, on_abort):
                pass
        return markers

    def remove_all(self) -> None:
        """Removes every snapshot."""
        while self._offsets:
            remove_if_present(self._file_system, self.path(self._offsets.pop()))
        self.due_in = _DISTANCE_BYTES

    def keep_only(self, base_offsets: set[int]) -> None:
        """Removes those within segments, of which these are the begins, but for the last segment."""
        last = max(base_offsets)
        for offset in self._offsets[:-1]:
            if offset < last and offset not in base_offsets:
                self._offsets.remove(offset)
                self._discard(offset)
        self._unsynced.intersection_update(self._offsets)

    def _discard(self, offset: int) -> None:
        """Discards a snapshot.

        It only renames the file, because an append waits. Removing it can take seconds while the disk is busy.
        """
        path = self.path(offset)
        self._unsynced.discard(offset)
        try:
            self._file_system.replace(path, path + DELETED_SUFFIX)
        except OSError:  # it is gone, or a full disk has no space for a longer name
            remove_if_present(self._file_system, path)
        else:
            self._deleted_files.append(path + DELETED_SUFFIX)

    def take_deleted_files(self) -> list[str]:
        """Returns the files that were renamed since the last call, to be removed off the event loop."""
        taken, self._deleted_files = self._deleted_files, []
        return taken

    def remove_between(self, begin: int, end: int) -> None:
        """Removes those from `begin` up to `end`."""
        for offset in [offset for offset in self._offsets if begin <= offset < end]:
            self._offsets.remove(offset)
            self._unsynced.discard(offset)
            remove_if_present(self._file_system, self.path(offset))


def _most_spare(offsets: list[int]) -> int:
    """Chooses a snapshot to remove between the first of these offsets and the last.

    It is the one whose neighbours are closest to each other, measured by how far away the end is. So a truncation reads
    about as much as it takes away.
    """
    end = offsets[-1]
    return max(range(len(offsets) - 2), key=lambda index: (end - offsets[index + 2]) / (end - offsets[index]))
