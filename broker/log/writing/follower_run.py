"""The checks that a follower makes on its leader's batches before it writes any of them. Pure."""

from dataclasses import dataclass
from typing import Final

from ....proto.errors import CorruptRecordError
from ....proto.records.batch import RecordBatchHeader, check_stored_batch


@dataclass(slots=True)
class LogEnd:
    """The end of the log, which the batches must continue."""

    offset: Final[int]
    epoch: Final[int]  # of the last batch; 0 if there is none
    is_empty: Final[bool]


def checked_headers(records: bytes | memoryview, end: LogEnd, *, gaps: bool) -> tuple[list[RecordBatchHeader], bool]:
    """Returns the headers of the batches, and whether there is a gap before any of them.

    Each batch must begin where the previous one ended. With `gaps` (the leader's log was compacted) it may begin later,
    but never earlier. The only exception is the first batch of an empty log: it may begin before the log start, which
    lies within a batch if the leader's does.

    :raises CorruptRecordError: a batch fails its checks, or the batches do not continue the log.
    """
    headers: list[RecordBatchHeader] = []
    position = 0
    expected = end.offset
    epoch = end.epoch
    has_gap = False
    while position < len(records):
        header = check_stored_batch(records, position)
        base_offset = header.base_offset
        if base_offset != expected:
            reaches_over = not headers and end.is_empty and base_offset < expected <= header.last_offset
            if base_offset > expected and gaps:
                has_gap = True
            elif not reaches_over:
                raise CorruptRecordError(f"batch at offset {base_offset} does not follow {expected}")
        if header.partition_leader_epoch < epoch:
            raise CorruptRecordError(
                f"batch of epoch {header.partition_leader_epoch} at offset {base_offset} after epoch {epoch}"
            )
        headers.append(header)
        epoch = header.partition_leader_epoch
        expected = header.next_offset
        position += header.size_bytes
    return headers, has_gap
