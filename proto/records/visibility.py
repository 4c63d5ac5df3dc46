"""Says which batches of a log hold records for readers. Every reader asks here, so that all see the same. Pure.

A log also holds the markers of transactions, aborted records, the retries of queues' jobs, and batches that compaction
has emptied. They take up offsets, which readers see as gaps (rule 53).
"""

import struct
from typing import Final

from .batch import CONTROL_FLAG, HEADER_SIZE, LENGTH_OVERHEAD, RETRY_FLAG, Buffer, RecordBatchHeader

_HIDDEN: Final = CONTROL_FLAG | RETRY_FLAG
_LENGTH_ATTRIBUTES_COUNT: Final = struct.Struct(">8xi9xh34xi")


def is_for_readers(header: RecordBatchHeader, *, is_aborted: bool = False, with_retries: bool = False) -> bool:
    """Returns True if the batch has records, and is not a marker, not aborted, and not a retry.

    :param is_aborted: see `AbortedBatches`. A reader with read_uncommitted leaves it out.
    :param with_retries: only for the queue that gets a retry, and for what copies a log
    """
    hidden = CONTROL_FLAG if with_retries else _HIDDEN
    return header.record_count != 0 and not header.attributes & hidden and not is_aborted


def are_all_for_readers(records: Buffer) -> bool:
    """Returns True if all of these checked batches are for readers with read_uncommitted.

    Nearly every fetch has only such batches, so this avoids the cost of parsing their headers.
    """
    unpack = _LENGTH_ATTRIBUTES_COUNT.unpack_from
    position = 0
    last_position = len(records) - HEADER_SIZE
    while position <= last_position:
        length, attributes, count = unpack(records, position)
        if attributes & _HIDDEN or not count:
            return False
        position += LENGTH_OVERHEAD + length
    return True
