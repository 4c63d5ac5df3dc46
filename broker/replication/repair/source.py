"""Serves batches to a replica that repairs a damaged range. Any replica may do so, even one that is out of sync.

It sends the batches that are intact, and its reads check them as all reads do. Whether they belong to the history of
the other replica is decided there (`log/upkeep/repair_piece.py`).
"""

from typing import TYPE_CHECKING, Final

from ....proto.errors import ErrorCode, KafkaStorageError
from ....proto.identifiers import NONE_ID, LeaderEpoch, Offset
from ....proto.replication_pb2 import FetchRangeRequest, FetchRangeResponse
from ...log.errors import LogCorruptError
from ...log.partition_log import PartitionLog

if TYPE_CHECKING:
    from ..partition import Partition

RESPONSE_BYTES_MAX: Final = 4 << 20
"""The first batch is sent even if it is larger."""


def serve_range(partition: Partition | None, request: FetchRangeRequest) -> FetchRangeResponse:
    """Returns complete batches from the requested offset on. Without an error, no records mean that this replica lacks
    that offset.
    """
    if partition is None or partition.closed is not None or partition.log.closed:
        return FetchRangeResponse(error_code=ErrorCode.UNKNOWN_TOPIC_ID)
    log = partition.log
    response = FetchRangeResponse(
        next_offset=NONE_ID, offset_gaps=log.has_gaps, cleaned_to=log.compaction_marks.clean_below
    )
    try:
        if request.offset < log.log_start_offset:
            response.next_offset = log.log_start_offset
        elif request.offset < min(request.end_offset, log.log_end_offset):
            response.records = _read(log, Offset(request.offset), Offset(min(request.end_offset, log.log_end_offset)))
    except LogCorruptError:
        damaged = log.damage_at(request.offset)
        response.next_offset = request.offset + 1 if damaged is None else damaged.end_offset
    except KafkaStorageError as error:
        return FetchRangeResponse(error_code=error.error_code)
    epoch, end_offset = log.end_offset_for_epoch(LeaderEpoch(request.epoch))
    response.epoch_end_offset = end_offset if epoch == request.epoch else NONE_ID
    if response.offset_gaps:
        response.removed_below = log.compaction_marks.removed_below
        response.cleaned_by, response.cleaned_by_epoch = log.compacted_end
    response.is_intact = not log.is_damaged and log.failure is None
    return response


def _read(log: PartitionLog, offset: Offset, end_offset: Offset) -> bytes:
    """Reads the batches between two offsets.

    If no batch lies within these offsets, the next one shows why: it follows a gap, or reaches past their end.
    """
    records = log.read(offset, max_bytes=RESPONSE_BYTES_MAX, end_offset=end_offset)
    return records or log.read(offset, max_bytes=0, end_offset=log.log_end_offset)
