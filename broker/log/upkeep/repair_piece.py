"""The checks that a replica makes on another one's batches before it puts them in place of damaged ones.

Two logs that have the same leader epoch at an offset are the same up to there (rule 2). So a batch is right if this log
knows its epoch at its offset. If the other log agrees with this one after the range, all its batches in the range are
right, whatever the epoch cache says: that cache cannot know where an epoch began in a gap, or in damaged batches.
"""

from typing import NamedTuple

from ....proto.errors import CorruptRecordError
from ....proto.identifiers import LeaderEpoch, Offset
from ....proto.records.batch import RecordBatchHeader, batches, check_stored_batch, filler
from ..formats.epoch_cache import EpochCache, EpochEntry
from ..segments.batch_run import lacks_records
from ..segments.segment_scan import RELATIVE_OFFSET_MAX


class PeerLog(NamedTuple):
    """What the other replica says about its log."""

    shares_history: bool = False  # it has this log's epoch at the end of the range
    gaps: bool = False  # it was compacted; for the rest, see `PartitionLog`
    cleaned_to: int = 0
    cleaned_by: int = 0
    cleaned_by_epoch: int = 0
    removed_below: int = 0  # see `LogState`
    is_intact: bool = False  # it knows of no damage of its own


class Piece(NamedTuple):
    """Checked batches that stand for the offsets from `first_offset` up to `next_offset`."""

    first_offset: int
    next_offset: int
    records: bytes
    is_compacted: bool = False  # records are missing because later ones have replaced them
    peer: PeerLog = PeerLog()


def checked_piece(
    records: bytes, offset: int, end_offset: int, *, epochs: EpochCache, peer: PeerLog, is_log_start: bool
) -> Piece:
    """Returns what `records` hold from `offset` up to `end_offset`. A batch after that only shows the end of a gap.

    `is_log_start`: the log starts at `offset`, which may lie within the first batch.

    :raises CorruptRecordError: a batch fails its checks, does not fit the range, or is from another history.
    """
    kept: list[bytes] = []
    position = 0
    first = offset
    expected = offset
    is_compacted = False
    lowest = epochs.epoch_for_offset(offset - 1) or 0
    while position < len(records) and expected < end_offset:
        header = check_stored_batch(records, position)
        batch = records[position : position + header.size_bytes]
        position += header.size_bytes
        base_offset = header.base_offset
        epoch = header.partition_leader_epoch
        known = epochs.epoch_for_offset(max(base_offset, offset))
        if epoch < lowest or (epoch != known and not peer.shares_history):
            raise CorruptRecordError(f"the batch at offset {base_offset} has leader epoch {epoch}, not {known}")
        if header.next_offset <= expected or (base_offset > expected and not peer.gaps):
            raise CorruptRecordError(f"the batch at offset {base_offset} does not follow {expected}")
        is_compacted = is_compacted or base_offset > expected or (peer.gaps and lacks_records(header))
        if base_offset >= end_offset:
            expected = end_offset
            break
        if not header.record_count and header.producer_id < 0:  # it may stand for more than this range
            batch = filler(max(base_offset, expected), min(header.next_offset, end_offset), epoch)
        elif header.next_offset > end_offset or (base_offset < expected and (kept or not is_log_start)):
            raise CorruptRecordError(f"the batch at offset {base_offset} does not fit {expected}..{end_offset}")
        else:
            first = min(first, base_offset)
        kept.append(batch)
        lowest = epoch
        expected = min(header.next_offset, end_offset)
    return Piece(first, expected, b"".join(kept), is_compacted, peer)


def empty_piece(first_offset: int, end_offset: int, epochs: EpochCache, *, has_gaps: bool) -> Piece:
    """Returns a piece without records, for offsets that an operator discards. It ends early where the epoch does."""
    epoch, next_start = epochs.span_at(first_offset)
    end_offset = min(end_offset, next_start or end_offset)
    if has_gaps and end_offset - first_offset > 2 * RELATIVE_OFFSET_MAX:
        # Filling the far jump of a copy could take hundreds of thousands of segments.
        return Piece(first_offset, end_offset, filler(first_offset, first_offset + 1, epoch or 0))
    end_offset = min(end_offset, first_offset + RELATIVE_OFFSET_MAX)
    return Piece(first_offset, end_offset, filler(first_offset, end_offset, epoch or 0))


def epochs_with(piece: Piece, epochs: EpochCache) -> tuple[EpochEntry, ...] | None:
    """Returns the entries of an epoch cache that agrees with the batches of the piece; None if `epochs` does."""
    headers = [header for _, header in batches(piece.records)]
    if all(_is_known(header, epochs) for header in headers):
        return None
    amended = EpochCache(entry for entry in epochs.entries if entry.start_offset < piece.first_offset)
    end = piece.first_offset
    for header in headers:
        amended.assign(LeaderEpoch(header.partition_leader_epoch), Offset(end))
        end = header.next_offset
    after = epochs.epoch_for_offset(end)
    if after is not None and after > headers[-1].partition_leader_epoch:
        amended.assign(after, Offset(end))
    for entry in epochs.entries:
        if entry.start_offset > end:
            amended.assign(*entry)
    return amended.entries


def _is_known(header: RecordBatchHeader, epochs: EpochCache) -> bool:
    """Returns True if the cache knows the epoch of this batch.

    The cache may begin within the batch, as the log does. If it begins after it, the epoch was lost.
    """
    epoch = epochs.epoch_for_offset(header.base_offset)
    if epoch is None:
        return epochs.epoch_for_offset(header.last_offset) is not None
    return epoch == header.partition_leader_epoch
