"""Decides whether the batches of another compacted replica may fill a damaged range (rule 41).

`rules/removals.py` checks both ends of a piece: this log's front must not need a tombstone or marker that
the piece has lost, and the piece must not need one that the rest of this log has lost.
"""

from typing import Final

from ....node.process.time_slice import next_turn
from ....proto.identifiers import Offset
from ....proto.records.batch import Buffer, batches
from ...log.errors import LogCorruptError
from ...log.integrity.damage import DamagedRange
from ...log.partition_log import PartitionLog
from ...log.upkeep.repair_piece import Piece
from ..rules.removals import Front, may_join

_READ_BYTES: Final = 256 * 1024


async def fits_removals(log: PartitionLog, damaged: DamagedRange, piece: Piece) -> bool:
    """Returns True if the log is consistent with this piece in it.

    :raises KafkaStorageError: the disk failed.
    """
    if piece.next_offset == damaged.end_offset and len(piece.records) == damaged.end_position - damaged.position:
        return True  # both replicas have kept the same batches there
    open_in_piece: set[int] = set()
    _follow_transactions(piece.records, open_in_piece)
    front = Front(piece.next_offset, piece.peer.cleaned_to, bool(open_in_piece))
    if piece.records and not may_join(front, log.compaction_marks.removed_below):
        return False
    removed_below = min(piece.peer.removed_below, piece.next_offset)
    if piece.first_offset <= log.log_start_offset or removed_below <= piece.first_offset:
        return True
    is_open = await _has_open_transaction(log, Offset(piece.first_offset))
    return may_join(Front(piece.first_offset, log.compaction_marks.clean_below, is_open), removed_below)


async def _has_open_transaction(log: PartitionLog, end_offset: Offset) -> bool:
    """Returns True if a transaction has a batch before `end_offset` and no marker, or if damage may hide one."""
    producers: set[int] = set()
    offset = 0
    while not log.closed and (offset := max(offset, log.log_start_offset)) < min(end_offset, log.log_end_offset):
        try:
            records = log.view(Offset(offset), max_bytes=_READ_BYTES, end_offset=end_offset)
        except LogCorruptError:
            # A gap may be all that lies between the last batch and the range.
            return bool(producers) or any(damaged.first_offset < end_offset for damaged in log.damaged_ranges)
        if not records:
            break
        offset = _follow_transactions(records, producers)
        await next_turn()
    return bool(producers)


def _follow_transactions(records: Buffer, producers: set[int]) -> int:
    """Updates the producers whose transactions are open. Returns the offset after the last batch."""
    next_offset = 0
    for _, header in batches(records):
        if header.is_control:
            producers.discard(header.producer_id)
        elif header.is_transactional:
            producers.add(header.producer_id)
        next_offset = header.next_offset
    return next_offset
