"""What a log derives from its batches. Whoever changes the batches names the event here, and keeps no list of its own.

    part         what it knows                                        its files
    epochs       where each leader epoch begins (rule 14)             leader-epoch-checkpoint
    producers    sequence numbers and open transactions (rule 17)     none
    snapshots    `producers` as they were where each segment begins   *.snapshot
    aborted      the aborted transactions of each segment             *.txnindex

Methods block, and raise OSError if the disk fails.
"""

import logging
from functools import partial
from typing import Final

from ....node.process.time_slice import next_turn
from ....proto.identifiers import Offset
from ....proto.records.batch import CONTROL_FLAG, Buffer, RecordBatchHeader
from ....proto.records.transaction_marker import read_marker
from ..integrity.damage import LogDamage
from ..integrity.summaries import Summaries
from ..log_parts import LogParts
from ..producers.open_transactions import AbortMarker
from ..producers.producer_replay import OnAbort, ProducerReplay, ignore_abort
from ..producers.producer_state import ProducerStates
from ..storage.log_storage import LogStorage
from ..unsynced import Unsynced
from .leader_epochs import LeaderEpochs

logger = logging.getLogger(__name__)


class DerivedState:
    """One per log. Do not keep `producers`, because it is replaced."""

    def __init__(
        self,
        parts: LogParts,
        storage: LogStorage,
        damage: LogDamage,
        summaries: Summaries,
        unsynced: Unsynced,
    ) -> None:
        self.epoch_cache: Final = parts.epoch_cache  # for look-ups; `epochs` changes it
        self.epochs: Final = LeaderEpochs(parts.epoch_cache, storage, unsynced, is_owed=parts.epochs_owed)
        self.producers = parts.producer_states
        self.snapshots: Final = parts.snapshots
        self.aborted: Final = parts.aborted
        self._start = parts.start
        self._segments = parts.segments
        self._state = parts.state
        self._storage = storage
        self._damage = damage
        self._summaries = summaries
        self._unsynced = unsynced
        if parts.epochs_unsynced:
            unsynced.epochs_written(synced=False)
        check_rebuilt = partial(damage.check_rebuilt_aborts, self.snapshots.latest_up_to)
        self.aborted.log_opened(self._find_abort_markers, check_rebuilt)

    # -- the log grows

    def appended(self, header: RecordBatchHeader, offset: int, timestamp_ms: int, data: Buffer, position: int) -> None:
        """Takes a producer's batch, which is at `position` in `data`. `epochs` must have its epoch before the write."""
        if not header.attributes & CONTROL_FLAG:
            self.producers.record(header, offset, timestamp_ms)
            return
        self._unsynced.marker_appended(offset)
        marker = read_marker(data[position : position + header.size_bytes], header)
        if (aborted := self.producers.record_marker(header, offset, marker)) is not None:
            self.aborted.add(self._segments.active.base_offset, aborted)

    def end_advanced(self, size_bytes: int, batches: int) -> None:
        """Follows the log end after one write, and stores a snapshot if a start would have too much to replay."""
        self.producers.advance_to(self._segments.end_offset)
        if self.snapshots.count_appended(size_bytes, batches):
            self.snapshots.write_within(self.producers, self._segments.active.base_offset)
            self._summaries.write_active(self.producers)

    def rolled(self, base_offset: int, *, to_delete: bool) -> None:
        """Stores the snapshot for a new segment. Call it before that segment's file exists.

        :param to_delete: the active segment is about to be deleted, and the disk may be full until then
        """
        self.producers.advance_to(base_offset)
        if to_delete:
            self.snapshots.write_within(self.producers, self._segments.active.base_offset)
        else:
            self.snapshots.write(self.producers, sync=False)
        self.snapshots.keep_only({*(segment.base_offset for segment in self._segments), base_offset})

    # -- the log loses batches

    def truncated(self, end_offset: Offset) -> None:
        """Forgets the batches from the new log end on."""
        self.epochs.truncate_from_end(end_offset)
        self._damage.truncated_to(end_offset)  # the replay reads what is left of the damage
        self.aborted.truncate_to(end_offset)
        self._replay_producers(end_offset, self.aborted.add)
        self._summaries.count_unsummarized()

    def start_advanced(self) -> None:
        """Forgets the epochs below the log start. The producers stay, because their retries may still come."""
        self.epochs.truncate_from_start(self._start.offset)

    def front_dropped(self) -> None:
        """Removes the files of the segments that were deleted from the front."""
        self.snapshots.remove_between(0, self._segments.base_offset)
        self.aborted.remove_between(0, self._segments.base_offset)

    def compacted(self, base_offset: int, end_offset: int) -> None:
        """Removes the files of the segments between these offsets, which have become one without aborted records."""
        self.snapshots.remove_between(base_offset + 1, end_offset)
        self.aborted.remove_between(base_offset, end_offset)

    def all_dropped(self) -> None:
        """Removes the files of all segments. `restarted` follows once their removal is on the disk."""
        self.snapshots.remove_all()
        self.aborted.truncate_to(0)

    def restarted(self, offset: Offset) -> None:
        """Forgets everything, because the log is empty and begins again at `offset`."""
        self.producers.clear(offset)
        self.epochs.clear()
        self._damage.state_was_rebuilt()

    # -- from the batches, or from another replica

    def replay(self) -> ProducerReplay:
        """Returns the replay for the log as it is now."""
        has_gaps = self._state.has_gaps
        may_end_in_gap = has_gaps and not self._segments.active.damage
        return ProducerReplay(self._start.offset, has_gaps, self._segments.end_offset if may_end_in_gap else None)

    def rebuild_span(self) -> tuple[int, int]:
        """Returns the offsets that `rebuild` reads. They must be intact."""
        damage = self._damage
        first, end = damage.aborts_unknown or (self._segments.end_offset, 0)
        if damage.producers_unknown_from is not None:
            first = min(first, damage.producers_unknown_from)
            end = self._segments.end_offset
        return self.snapshots.latest_up_to(self._segments.containing(first).base_offset), end

    async def rebuild(self) -> None:
        """Rebuilds what damage has made unknown, once no damaged range is left. It gives up if the log changes."""
        damage = self._damage
        storage = self._storage
        truncations = self._segments.truncations
        wanted = (damage.producers_unknown_from, damage.aborts_unknown)

        def is_outdated() -> bool:
            is_other = wanted != (damage.producers_unknown_from, damage.aborts_unknown)
            return is_other or self._segments.truncations != truncations or storage.closed or bool(damage.ranges)

        first, end = damage.aborts_unknown or (self._segments.end_offset, 0)
        if damage.producers_unknown_from is not None and not is_outdated():
            trusted = Offset(damage.producers_unknown_from)
            first, end = min(first, trusted), self._segments.end_offset + 1
            # If the damaged segment was deleted, even the snapshot where the log begins lacks its batches.
            self.snapshots.remove_between(trusted + 1, self._segments.base_offset + 1)
            self._replay_producers(trusted, ignore_abort)  # the indexes are rebuilt segment by segment
        for segment in self._segments.from_offset(first):
            if is_outdated():
                return
            if segment.base_offset < end and not segment.removed:
                self.aborted.rebuild(segment.base_offset)
                await next_turn()
        if is_outdated():
            return
        self.aborted.write_out()
        for index in self.aborted.unsynced:
            index.sync()
        storage.file_system.sync_folder(storage.directory)  # incomplete snapshots must not come back
        damage.state_was_rebuilt()
        logger.info("log_state_rebuilt partition=%s first_offset=%d", storage.topic_partition, first)

    def take_producers(self, snapshot: bytes) -> None:
        """Stores the snapshot of another replica, and goes on from it.

        :raises CorruptFileError: the snapshot is damaged.
        """
        producers = ProducerStates.decode(snapshot, self._segments.end_offset)
        self.snapshots.write(producers, sync=False)
        if len(producers):
            self.snapshots.sync(producers.end_offset)
        self.producers = producers

    def _replay_producers(self, trusted: Offset, on_abort: OnAbort) -> None:
        self.producers = self.snapshots.state_at(
            self.replay(), self._segments, self._segments.end_offset, trusted, on_abort, self._damage.missed_by_replay
        )

    def _find_abort_markers(self, base_offset: int) -> list[AbortMarker]:
        if self._storage.closed:
            raise FileNotFoundError("the log has been removed")
        return self.snapshots.aborts_in(self.replay(), self._segments, base_offset)

    # -- the folder

    def relocate(self, directory: str) -> None:
        """Goes on with a copy of the log's folder."""
        self.aborted.relocate(directory)
        self.epochs.relocate(directory)
        self.snapshots.relocate(directory)

    def write_last(self) -> None:
        """Stores a snapshot at the log end for a clean stop, if there is space."""
        self.snapshots.write_last(self.producers, self._segments.end_offset)
