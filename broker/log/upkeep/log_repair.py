"""Puts intact batches in place of the front of a damaged range, so that no crash loses what the log has (rule 39).

    the range                             what is done                      after a crash in between
    has room for the same bytes           they are written over it          it is still damaged
    is the end of its segment             it is truncated, and they are     the segment ends too early, which is a
                                          appended, or begin a new segment  damaged range
    anything else: other bytes of a       the file is copied with them,     there is the old file or the new one
    compacted peer, a bad sector          and the copy takes its name

Appends, reads, truncations and retention continue during a repair. Compaction leaves a damaged log alone.
"""

import asyncio
import logging
import struct
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from ....base.shielding import to_the_end
from ....node.process.file_system import sync_file, write_all
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import LeaderEpoch, Offset
from ....proto.records.batch import HEADER_SIZE, MAGIC_V2, batches, filler
from ..errors import CorruptFileError, DamagedBatchError, is_damage
from ..integrity.segment_facts import set_file_aside
from ..partition_log import PartitionLog
from ..segments.descriptor_pool import DescriptorPool
from ..segments.segment import RELATIVE_OFFSET_MAX, Segment
from ..segments.segment_copy import COPY_SUFFIX, Patch, copy_segment
from ..segments.segment_scan import UNREADABLE, DamagedRange
from ..segments.segment_search import is_indexed
from .deleted_front import may_have_hole
from .repair_piece import PeerLog, Piece, checked_piece, empty_piece, epochs_with

logger = logging.getLogger(__name__)

_PLACEHOLDER: Final = bytes(HEADER_SIZE)
"""Stands for offsets that are still missing. Without it, they would pass for a gap of compaction after a restart."""
_NO_BATCH: Final = struct.Struct(">q8xb")
"""The base offset and the magic byte of a header. Its length is 0, so it passes no check."""


class LogRepair:
    """Changes one log, one call at a time. Each raises KafkaStorageError if the disk fails, and can be repeated."""

    def __init__(self, log: PartitionLog) -> None:
        self._log = log
        self._reader = log.reader
        self._inactive_segments = log.inactive_segments

    @property
    def differing(self) -> tuple[Segment, ...]:
        """The segments that `restore_file` must write again."""
        return tuple(self._log.damage.differing)

    def examine(self, offset: int) -> None:
        """Reads the batch at this offset again, because an error of the disk may have passed."""
        try:
            self._log.damage.examine(offset)
        except OSError as error:
            raise self._log.lost_files.error(f"offset {offset} cannot be read", error) from error

    def checked_piece(self, records: bytes, offset: int, end_offset: int, peer: PeerLog) -> Piece | None:
        """Returns what of another replica's batches may go into this log; see `repair_piece.checked_piece`."""
        log = self._log
        is_log_start = offset == log.log_start_offset
        return checked_piece(
            records, offset, end_offset, epochs=log.derived.epoch_cache, peer=peer, is_log_start=is_log_start
        )

    def empty_piece(self, offset: int, end_offset: int) -> Piece:
        """Returns a piece without records, for offsets that are given up."""
        return empty_piece(offset, end_offset, self._log.derived.epoch_cache, has_gaps=self._log.has_gaps)

    def attempted(self, unrepairable: Iterable[DamagedRange]) -> None:
        """Notes the ranges that every other replica has said it lacks, in place of those of the last attempt."""
        self._log.damage.repair_attempted(unrepairable)

    def ended(self) -> None:
        """Brings the file about damage up to date."""
        self._log.damage.save_if_possible()

    async def apply(self, damaged: DamagedRange, piece: Piece, now_ms: int) -> bool:
        """Replaces the front of the range by the piece. Returns False if the log has changed since it was fetched."""
        log = self._log
        try:
            if not self._is_ready():
                return False
            segment = log.segments.containing(damaged.segment)
            log.damage.check_identity(segment)
            if damaged not in log.damage.ranges:
                return False
            is_last = damaged.end_position == segment.size and damaged.end_offset == log.damage.end_of(segment)
            piece = self._closed(piece) if is_last and piece.next_offset == damaged.end_offset else piece
            has_hole = piece.first_offset > damaged.first_offset  # below the log start
            piece = self._opened(piece) if has_hole else piece
            self._prepare(damaged, piece)
            is_lost = segment.has_lost_name() or (segment.is_open and segment in log.damage.differing)
            if not is_lost and not has_hole and self._overwrite(segment, damaged, piece):
                await self._sync(segment)
                return True
            self._roll_past(segment, now_ms)
            if is_last and not is_lost and not has_hole:
                await self._sync(self._append(segment, damaged, piece, now_ms))
                return True
            rest = _placeholder_at(piece.next_offset) if piece.next_offset < damaged.end_offset else b""
            data = _PLACEHOLDER * has_hole + piece.records + rest
            return await self._copy(segment, Patch(damaged.position, damaged.end_position, data), now_ms)
        except (OSError, CorruptFileError) as error:
            raise log.lost_files.error(f"offset {piece.first_offset} cannot be repaired", error) from error

    async def restore_file(self, segment: Segment, now_ms: int) -> bool:
        """Writes a segment again from its open descriptor, because its file was deleted or replaced. Returns False if
        the log has changed meanwhile.
        """
        log = self._log
        try:
            if not self._is_ready() or segment.removed:
                return False
            if segment is log.segments.active and log.log_end_offset == segment.base_offset:
                segment.close_file()
                self._set_other_file_aside(segment)
                segment.create()
                log.damage.differing.remove(segment)
                return True
            if not segment.is_open:  # the old file is gone, so what counts is the one that has its name now
                log.damage.differing.remove(segment)
                log.damage.examine(segment.base_offset, segment.size)
                if not segment.size:
                    self._set_other_file_aside(segment)
                    segment.create()
                return True
            self._roll_past(segment, now_ms)
            return await self._copy(segment, Patch(segment.size, segment.size, b""), now_ms)
        except (OSError, CorruptFileError) as error:
            raise log.lost_files.error(f"{segment.path} cannot be written again", error) from error

    async def restore_open_files(self, now_ms: int) -> None:
        """Restores segment files that were deleted or replaced while they were open.

        Call this before the log is closed: a file that was deleted while it is open may be the only copy. A failure is
        only logged, because the next start notices what is missing.
        """
        log = self._log
        for segment in tuple(log.segments):
            try:
                if not segment.has_lost_name():
                    continue
                if not await asyncio.to_thread(log.lost_files.is_put_back, segment, gaps=log.state.has_gaps):
                    log.damage.file_differs(segment)
                    await self.restore_file(segment, now_ms)
            except (OSError, KafkaStorageError) as error:
                logger.error("repair_failed partition=%s error=%s", log.topic_partition, error)

    def lower_start(self, offset: Offset, now_ms: int) -> None:
        """Lets a log start at an earlier offset, because it has lost its first records and not deleted them (rule 36).
        They become a damaged range. Blocks.
        """
        log = self._log
        storage = self._log.storage
        base_offset = log.segments.base_offset
        replay = log.derived.replay()
        ranges = (damaged for segment in log.segments for damaged in segment.damage)
        revealed = next((damaged for damaged in ranges if replay.drops_state(damaged, offset)), None)
        try:
            if revealed is not None:  # the state from before it matters again
                log.damage.lose_state(producers_from=revealed.first_offset)
                log.damage.save()
            if offset < base_offset:
                log.damage.lose_state(aborts=(offset, base_offset))
                log.damage.save()
            entries = log.derived.epoch_cache.entries
            if entries and max(offset, base_offset) < entries[0].start_offset:  # it started within its first batch
                log.derived.epochs.replace(
                    [entries[0]._replace(start_offset=Offset(max(offset, base_offset))), *entries[1:]]
                )
            segment = None
            if offset < base_offset:
                segment = Segment(storage.file_system, storage.pool, storage.directory, offset, log.config, now_ms)
                segment.create()
                log.segments.insert(segment)
            self._reader.forget_positions()
            log.start.move_to(offset)
            storage.note_change()
            if segment is not None:
                log.damage.record(segment, [DamagedRange(offset, base_offset, offset, 0, 0, "its segment is missing")])
            log.start.store()
            log.checkpoint.lower()
        except OSError as error:
            raise log.lost_files.error(f"the log cannot start at offset {offset}", error) from error

    def _invalidate_reads(self) -> None:
        """Notes that batches or files are being replaced, so that positions and reads in other threads are void."""
        self._log.segments.count_truncation()
        self._reader.forget_positions()

    def _is_ready(self) -> bool:
        if self._log.closed or self._log.failure is not None:
            return False
        self._log.lost_files.restore_folder()
        if self._log.state.has_gaps:  # if the file was deleted with the segments, a start could take gaps for damage
            self._log.state.verify()
        self._inactive_segments.settle()
        return True

    def _set_other_file_aside(self, segment: Segment) -> None:
        """Sets aside the file that has taken the segment's name: it may be the only copy of something else."""
        storage = self._log.storage
        if (status := storage.file_system.status(segment.path)) is not None and status.size:
            set_file_aside(storage, segment, self._log.topic_id, 0)

    def _roll_past(self, segment: Segment, now_ms: int) -> None:
        if segment is self._log.segments.active:
            self._reader.load_indexes(segment)  # a roll writes them, and their files may be gone too
            self._log.roller.begin_segment(self._log.log_end_offset, self._log.config, now_ms)
            self._log.sync()

    def _closed(self, piece: Piece) -> Piece:
        """Returns the piece with a batch at its end, which is an empty one if necessary.

        A segment shows where it ends by its last batch, which a peer with other segments may have removed.
        """
        end = piece.next_offset
        reached = max((header.next_offset for _, header in batches(piece.records)), default=piece.first_offset)
        if reached == end:
            return piece
        if end - reached > RELATIVE_OFFSET_MAX:  # no segment spans such a gap, so a scan expects no batch at its end
            return piece if piece.records else self._opened(piece)
        epochs = [self._log.derived.epoch_cache.epoch_for_offset(end - 1) or 0]
        epochs += [header.partition_leader_epoch for _, header in batches(piece.records)]
        return piece._replace(records=piece.records + filler(end - 1, end, max(epochs)))

    def _opened(self, piece: Piece) -> Piece:
        """Returns the piece with a batch at its start, which is an empty one if necessary.

        The hole below the log start ends at the next batch. So there must be one, even if the peer has a gap.
        """
        first = piece.first_offset
        header = next((header for _, header in batches(piece.records)), None)
        if header is not None and header.base_offset == first:
            return piece
        epoch = self._log.derived.epoch_cache.epoch_for_offset(first) or 0
        epoch = epoch if header is None else min(epoch, header.partition_leader_epoch)
        return piece._replace(records=filler(first, first + 1, epoch) + piece.records)

    def _prepare(self, damaged: DamagedRange, piece: Piece) -> None:
        """Writes what a restart must know before it sees the batches."""
        log = self._log
        peer = piece.peer
        self._invalidate_reads()
        log.segments.containing(damaged.segment).remove_summary()
        if piece.is_compacted or log.state.has_gaps or not damaged.position:  # otherwise it gets its old bytes back
            log.summaries.next_generation()
        if piece.is_compacted:
            is_known = peer.cleaned_by > piece.next_offset
            epoch = LeaderEpoch(peer.cleaned_by_epoch) if is_known else None
            log.compaction.will_be_cleaned_by(Offset(max(peer.cleaned_by, piece.next_offset)), epoch)
        entries = epochs_with(piece, log.derived.epoch_cache)
        if entries is not None:
            log.derived.epochs.replace(entries)
        compacted_to = max(log.compaction.cleaned_to, log.state.cleaned_by)
        if piece.first_offset < compacted_to and len(piece.records) != damaged.end_position - damaged.position:
            # Records may be back that compaction had removed here. Aborted ones have no entry in an index any more.
            if any(header.is_transactional for _, header in batches(piece.records)):
                log.damage.lose_state(aborts=(piece.first_offset, compacted_to))
                log.damage.save()
            if peer.cleaned_to < log.compaction.cleaned_to:
                log.checkpoint.uncleaned_from(Offset(max(piece.first_offset, peer.cleaned_to)))
            marks = log.state
            removed_below = min(peer.removed_below, piece.next_offset) if peer.removed_below > piece.first_offset else 0
            clean_below = min(marks.copied_clean_below, max(piece.first_offset, peer.cleaned_to))
            marks.set_removal_marks(max(marks.removed_below, removed_below), clean_below)

    # -- the three ways

    def _overwrite(self, segment: Segment, damaged: DamagedRange, piece: Piece) -> bool:
        """Returns False if the piece does not fit, or the disk does not take it there."""
        size = len(piece.records)
        room = damaged.end_position - damaged.position
        # Replicas that were never compacted have the same bytes, so a part of the range has its old place too.
        is_part = piece.next_offset < damaged.end_offset
        fits = size < room and not self._log.state.has_gaps if is_part else size == room
        if not fits or damaged.reason == UNREADABLE or piece.first_offset < segment.base_offset:
            return False
        if not damaged.position:
            segment.forget_first_batch()  # a write that fails may leave the old one or the new one
        try:
            write_all(self._log.storage.file_system, segment.descriptor(), piece.records, damaged.position)
            if segment.pread(damaged.position, size) != piece.records:
                return False
        except OSError as error:
            if not is_damage(error):
                raise
            return False
        rest = replace(damaged, first_offset=piece.next_offset, position=damaged.position + size)
        ranges = [rest if other == damaged else other for other in segment.damage if other != damaged or is_part]
        self._log.damage.record(segment, ranges)
        segment.forget_first_timestamp()
        if not damaged.position:
            segment.first_batch_written(piece.records)
        if not is_indexed(segment, piece.records, damaged.position):
            self._reader.rebuild_indexes(segment, "it was made while batches were damaged", was_damaged=False)
        return True

    def _append(self, segment: Segment, damaged: DamagedRange, piece: Piece, now_ms: int) -> Segment:
        """Returns the segment that has got the piece."""
        log = self._log
        size = len(piece.records)
        others = [other for other in segment.damage if other != damaged]
        if not damaged.position:
            segment.create()
            segment.file_ends_at(0)
        else:
            self._reader.load_indexes(segment)
            segment.truncate_at(damaged.position, damaged.first_offset)
        missing = replace(damaged, end_position=damaged.position)
        log.damage.record(segment, [*others, missing])
        is_full = segment.size > 0 and segment.size + size > log.config.segment_bytes
        is_far = piece.next_offset - 1 - segment.base_offset > RELATIVE_OFFSET_MAX
        if is_full or (is_far and piece.first_offset > segment.base_offset) or piece.first_offset < segment.base_offset:
            segment = self._begin_segment(segment, missing, piece.first_offset, now_ms)
            others = []
        try:
            segment.append(piece.records, size)
        except OSError:
            with suppress(OSError):  # otherwise the rest is damage, where damage was
                segment.discard_partial_write()
            raise
        for _, header in batches(piece.records):
            segment.note(segment.size, header.size_bytes, header.last_offset, header.newest_timestamp)
        if piece.next_offset < damaged.end_offset:
            end = segment.size
            others.append(
                DamagedRange(piece.next_offset, damaged.end_offset, segment.base_offset, end, end, damaged.reason)
            )
        log.damage.record(segment, others)
        segment.maybe_write_indexes(final=True)
        return segment

    def _begin_segment(self, previous: Segment, missing: DamagedRange, base_offset: int, now_ms: int) -> Segment:
        """Moves the range at the end of `previous` to a new, empty segment."""
        log = self._log
        storage = self._log.storage
        if log.derived.aborted:  # the markers of the range may be in the index of the previous segment
            log.damage.lose_state(aborts=(previous.base_offset, missing.end_offset))
            log.damage.save()
        segment = Segment(storage.file_system, storage.pool, storage.directory, base_offset, log.config, now_ms)
        if base_offset < previous.base_offset:  # the log starts within the first batch, which was missing
            previous.remove()
            storage.file_system.sync_folder(storage.directory)
            log.derived.aborted.remove_between(0, previous.base_offset + 1)
            segment.create()
            log.segments.replace([previous], segment)
        else:
            segment.create()
            log.segments.insert(segment)
            previous.set_damage(damaged for damaged in previous.damage if damaged != missing)
        segment.set_damage([DamagedRange(base_offset, missing.end_offset, base_offset, 0, 0, missing.reason)])
        return segment

    async def _copy(self, old: Segment, patch: Patch, now_ms: int) -> bool:
        log = self._log
        storage = self._log.storage
        file_system = storage.file_system
        truncations = log.truncations
        pool = DescriptorPool(1)  # the pool of the log belongs to the event loop
        new = Segment(file_system, pool, storage.directory, old.base_offset, log.config, now_ms, suffix=COPY_SUFFIX)
        end_offset = log.damage.end_of(old)
        gaps = log.state.has_gaps
        is_sparse = may_have_hole(log, old)
        if not old.is_open and file_system.status(old.path) is None:
            old.create()
        source = old.pin()
        try:
            work = asyncio.to_thread(
                copy_segment,
                file_system,
                source,
                old,
                new,
                patch,
                end_offset=end_offset,
                gaps=gaps,
                is_sparse=is_sparse,
            )
            try:
                ranges = await to_the_end(work)
            except DamagedBatchError:
                if not log.closed and not old.removed:
                    log.damage.examine(old.base_offset, old.size)
                raise
            if log.closed or log.failure is not None or log.truncations != truncations or old.removed:
                return False
            self._inactive_segments.settle()
            if old.removed:
                return False
            await self._switch(old, new, ranges)
        finally:
            old.unpin()
            if new.path.endswith(COPY_SUFFIX):
                await to_the_end(asyncio.to_thread(new.remove))
        return True

    async def _switch(self, old: Segment, new: Segment, ranges: list[DamagedRange]) -> None:
        log = self._log
        file_system = self._log.storage.file_system
        if old.has_lost_name():
            self._set_other_file_aside(old)
        # The system frees a file when its last descriptor is closed, which can take longer than the loop may wait.
        last = None if file_system.status(old.path) is None else file_system.open(old.path, read_only=True)
        try:
            old.remove_summary()
            new.rename_files("")
            new.adopt(log.storage.pool)
            self._invalidate_reads()
            new.set_damage(old.damage)
            log.segments.replace([old], new)
            old.retire()
            log.damage.record(new, ranges)
            await self._sync(new)
        finally:
            if last is not None:
                asyncio.get_running_loop().run_in_executor(None, file_system.close, last)

    async def _sync(self, segment: Segment) -> None:
        storage = self._log.storage

        def sync() -> None:
            sync_file(storage.file_system, segment.path)
            segment.sync_indexes()
            storage.file_system.sync_folder(storage.directory)

        try:
            await to_the_end(asyncio.to_thread(sync))
        except OSError as error:
            if storage.closed or segment.removed:
                return
            if is_damage(error):  # the kernel reports that once, and it may concern records that wait for a flush
                storage.fail(f"a repair could not be synced: {error}")
            raise

    # -- what depends on the batches

    def state_span(self) -> tuple[int, int]:
        """Returns the offsets that `rebuild_state` reads. They must be intact."""
        return self._log.derived.rebuild_span()

    async def rebuild_state(self) -> None:
        """Rebuilds the state of the producers and the aborted transactions, once no range is left."""
        try:
            await self._log.derived.rebuild()
        except (OSError, CorruptFileError) as error:
            raise self._log.lost_files.error("the state of the producers cannot be rebuilt", error) from error


def _placeholder_at(offset: int) -> bytes:
    """Follows a piece. A scan believes a batch after damage only if the next header continues its offsets."""
    return _NO_BATCH.pack(offset, MAGIC_V2).ljust(HEADER_SIZE, b"\0")
