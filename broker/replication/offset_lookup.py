"""Looks up offsets in one replica: by timestamp, by Kafka's special timestamps, and the end of a leader epoch."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from typing import TYPE_CHECKING, Final

from ...proto.errors import ErrorCode, KafkaError, KafkaStorageError
from ...proto.identifiers import LeaderEpoch, Offset
from ..bucket.downloading import BROKER, Downloading, Requester
from ..bucket.store import NO_BUCKET, BucketError
from ..log.errors import LargeBatchError
from .batches.batch_search import BatchSearch, UnsearchedBatch
from .partition_request import (
    EARLIEST_LOCAL_TIMESTAMP,
    EARLIEST_PENDING_UPLOAD_TIMESTAMP,
    EARLIEST_TIMESTAMP,
    LATEST_TIERED_TIMESTAMP,
    LATEST_TIMESTAMP,
    MAX_TIMESTAMP,
    EpochEndOffsetOutcome,
    ListOffsetOutcome,
)

if TYPE_CHECKING:
    from .partition import Partition

_DOWNLOAD_WAIT_S_MAX: Final = 5.0
"""The later requests of the client's connection wait too. The download goes on, and serves its next attempt."""
_STILL_DOWNLOADING: Final = "the bucket is slow, or downloads have used up this client's consumer_byte_rate; try again"
_NO_SEARCH: Final = BatchSearch()
KNOWN_OFFSETS_PER_STEP: Final = 64
"""So many offsets that need no search fit into a time slice, and reading the clock for each would be wasteful."""
_NOTHING: Final = ListOffsetOutcome(ErrorCode.NONE)


class OffsetLookup:
    """Looks up offsets by timestamp. One instance per broker. Large batches are searched one at a time."""

    def __init__(self) -> None:
        self._one_at_a_time = asyncio.Lock()

    async def list_offset(
        self,
        find_partition: Callable[[], Partition | ErrorCode],
        timestamp: int,
        *,
        committed_only: bool,
        requester: Requester,
        read_committed: bool = False,
    ) -> ListOffsetOutcome:
        """Returns the earliest or latest offset, that of the newest record, or the first one at or after a time.

        With `committed_only`, offsets of uncommitted records are not returned, because consumers must not see them.
        With `read_committed`, neither are those from the last stable offset on.
        `find_partition` is called again after each wait (rule 11).
        """
        batches = BatchSearch()
        try:
            return await self._look_up(find_partition, timestamp, committed_only, read_committed, batches, requester)
        except LargeBatchError:  # those who wait for their turn must not hold such a batch
            batches.allow_large()
        async with self._one_at_a_time:
            return await self._look_up(find_partition, timestamp, committed_only, read_committed, batches, requester)

    async def _look_up(
        self,
        find_partition: Callable[[], Partition | ErrorCode],
        timestamp: int,
        committed_only: bool,
        read_committed: bool,
        batches: BatchSearch,
        requester: Requester,
    ) -> ListOffsetOutcome:
        while True:
            partition = find_partition()
            if isinstance(partition, ErrorCode):
                return ListOffsetOutcome(partition, partition.message)
            try:
                return _list_offset(partition, timestamp, committed_only, read_committed, batches, requester)
            except UnsearchedBatch as unsearched:
                batch = unsearched
            except Downloading as downloading:
                if not (await asyncio.wait([downloading.task], timeout=_DOWNLOAD_WAIT_S_MAX))[0]:
                    return ListOffsetOutcome(BucketError.error_code, _STILL_DOWNLOADING)
                continue
            try:
                async with nullcontext() if batches.reads_large else self._one_at_a_time:
                    await batches.search_aside(batch)
            except KafkaError as error:  # the records of a batch cannot be decoded
                return ListOffsetOutcome(error.error_code, str(error))


def needs_search(timestamp: int) -> bool:
    """Returns True if the look-up reads batches, and so may have to wait."""
    return timestamp >= 0 or timestamp == MAX_TIMESTAMP


def end_of(partition: Partition, committed_only: bool, read_committed: bool) -> tuple[Offset, bool]:
    """Returns the end that a client may see, and True if it lies in the epoch in which this replica leads."""
    if committed_only:
        end_offset = partition.last_stable_offset if read_committed else partition.high_watermark
    else:
        end_offset = partition.log.log_end_offset
    leader = partition.leader
    return end_offset, leader is not None and end_offset >= leader.state.leader_epoch_start_offset


def known_offset(
    partition: Partition | ErrorCode, timestamp: int, committed_only: bool, read_committed: bool
) -> ListOffsetOutcome:
    """Answers like `OffsetLookup.list_offset`, for a timestamp that needs no search."""
    if isinstance(partition, ErrorCode):
        return ListOffsetOutcome(partition, partition.message)
    return _list_offset(partition, timestamp, committed_only, read_committed, _NO_SEARCH, BROKER)


def _list_offset(
    partition: Partition,
    timestamp: int,
    committed_only: bool,
    read_committed: bool,
    batches: BatchSearch,
    requester: Requester,
) -> ListOffsetOutcome:
    """Looks up one offset.

    :raises UnsearchedBatch, Downloading: call this again when that is done.
    """
    if timestamp < LATEST_TIMESTAMP and (boundary := _boundary(partition, timestamp)) is not None:
        return boundary
    end_offset, is_sure = end_of(partition, committed_only, read_committed)
    if timestamp == LATEST_TIMESTAMP and is_sure:
        return ListOffsetOutcome(ErrorCode.NONE, "", None, end_offset, partition.leader_epoch)
    leader, high_watermark = partition.leader, partition.high_watermark
    unsure = committed_only and leader is not None and high_watermark < leader.state.leader_epoch_start_offset
    if timestamp == LATEST_TIMESTAMP:
        return _not_available(partition) if unsure else _outcome(partition, None, end_offset)
    if timestamp < MAX_TIMESTAMP:
        return ListOffsetOutcome(ErrorCode.INVALID_REQUEST, f"timestamp {timestamp} has no meaning")
    try:
        entry = _search(partition, timestamp, batches, requester)
    except KafkaStorageError as error:
        partition.suspend(error)
        return ListOffsetOutcome(error.error_code, str(error))
    except KafkaError as error:  # the records of a batch cannot be decoded, or the bucket fails
        return ListOffsetOutcome(error.error_code, str(error))
    if entry is not None and entry[1] < partition.start_offset:  # the disk follows a committed start within a second
        return ListOffsetOutcome(ErrorCode.OFFSET_NOT_AVAILABLE, "old records are being deleted; try again")
    if entry is not None and entry[1] < end_offset:
        return _outcome(partition, entry[0], Offset(entry[1]))
    return (
        _not_available(partition) if unsure else ListOffsetOutcome(ErrorCode.NONE, leader_epoch=partition.leader_epoch)
    )


def _search(partition: Partition, timestamp: int, batches: BatchSearch, requester: Requester) -> tuple[int, int] | None:
    """Returns the timestamp and the offset of a record in the bucket or on the disk."""
    log = partition.log
    history = partition.bucket.history
    old = None
    if partition.start_offset < log.log_start_offset:
        if history is None:
            raise BucketError(NO_BUCKET)
        if timestamp == MAX_TIMESTAMP:
            old = history.max_timestamp(log.log_start_offset, batches.find_first, requester)
        else:
            old = history.offset_for_timestamp(timestamp, log.log_start_offset, batches.find_first, requester)
    if timestamp != MAX_TIMESTAMP:
        return old or log.offset_for_timestamp(timestamp, batches.find_first, partition.start_offset)
    new = log.max_timestamp(batches.find_first, partition.start_offset)
    return new if old is None or (new is not None and new[0] > old[0]) else old


def epoch_end_offset(partition: Partition, epoch: int) -> EpochEndOffsetOutcome:
    """Returns the end offset of the largest known epoch up to `epoch` (KIP-320).

    Nothing for an epoch that is still to come.
    """
    latest = partition.log.latest_epoch
    if epoch < 0 or latest is None or epoch > latest:
        return EpochEndOffsetOutcome(ErrorCode.NONE)
    known_epoch, end_offset = partition.end_offset_for_epoch(LeaderEpoch(epoch))
    return EpochEndOffsetOutcome(ErrorCode.NONE, known_epoch, end_offset)


def _boundary(partition: Partition, timestamp: int) -> ListOffsetOutcome | None:
    """Returns the start of the partition or a boundary of its tiers, or None if the timestamp names neither."""
    if timestamp == EARLIEST_TIMESTAMP:
        return _outcome(partition, None, partition.start_offset)
    if timestamp == EARLIEST_LOCAL_TIMESTAMP:
        return _outcome(partition, None, max(partition.start_offset, partition.log.log_start_offset))
    if timestamp == LATEST_TIERED_TIMESTAMP:
        has_objects = partition.bucket.tiered_start is not None and partition.bucket.record.newest
        return _outcome(partition, None, Offset(partition.bucket.record.end_offset - 1)) if has_objects else _NOTHING
    if timestamp == EARLIEST_PENDING_UPLOAD_TIMESTAMP:
        pending = max(partition.start_offset, partition.bucket.uploaded_below)
        is_empty = partition.start_offset == partition.high_watermark
        return _outcome(partition, None, pending) if partition.config.tiered and not is_empty else _NOTHING
    return None


def _outcome(partition: Partition, timestamp: int | None, offset: Offset) -> ListOffsetOutcome:
    epoch = partition.log.epoch_for_offset(offset)
    if epoch is None and partition.bucket.history is not None:
        epoch = partition.bucket.history.epoch_for_offset(offset)
    return ListOffsetOutcome(ErrorCode.NONE, "", timestamp, offset, partition.leader_epoch if epoch is None else epoch)


def _not_available(partition: Partition) -> ListOffsetOutcome:
    """Returns the answer while a new leader may know a lower high watermark than its predecessor (KIP-207).

    Otherwise the offsets that clients see could go backwards.
    """
    error = ErrorCode.OFFSET_NOT_AVAILABLE
    return ListOffsetOutcome(error, error.message, leader_epoch=partition.leader_epoch)
