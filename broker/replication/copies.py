"""Appends the batches of another log to a topic that is a copy, at the offsets that they have there (rule 48).

If the source starts after the end of the copy, the leader does not empty its log, because no follower could tell that
from a loss. It appends empty batches for the missing offsets, and deletes the records before the new start once those
are committed. So a jump is replicated like any other append and any other DeleteRecords.
"""

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple

from ...proto.copies import COPY_OF
from ...proto.errors import (
    CorruptRecordError,
    ErrorCode,
    InvalidRecordError,
    KafkaStorageError,
    PolicyViolationError,
    RequestTimedOutError,
    error_for,
)
from ...proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicPartition
from ...proto.records.batch import RecordBatchHeader, check_batch, filler, set_offset_and_epoch
from ...proto.records.transaction_marker import TransactionMarker, encode_marker
from ..log.partition_log import PartitionLog
from ..log.segments.segment import RELATIVE_OFFSET_MAX
from ..log.storage.rolling import Rolling, UnpreparedAppend
from .leader_replica import LeaderReplica
from .partition import Partition
from .partition_request import ACKS_ALL, ProduceOutcome
from .record_deletion import RecordDeletion
from .replica_manager import ReplicaManager

_OFFSET_MAX: Final = 2**62
_FILLED_MAX: Final = 100 * RELATIVE_OFFSET_MAX
"""A longer jump leaves a gap, after which damage to an offset is harder to detect, as in a compacted log."""


class CopyAppend(NamedTuple):
    """One request; see `AppendCopyRequest` in proto/broker.proto."""

    topic_partition: TopicPartition
    topic_id: TopicId
    expected_end: int
    batches: bytes
    start_offset: int = 0
    keep_records: bool = False


async def append_copy(
    replicas: ReplicaManager, request: CopyAppend, timeout_ms: int, audit: Callable[[], None] = lambda: None
) -> Offset:
    """Appends if the log ends where the request expects. Returns the end of the log, once that is committed.

    :param audit: called before the first append of each leader, and before each jump
    :raises KafkaError: after an error that is retriable, the batches may have been appended
    """
    name = request.topic_partition
    leading = replicas.partitions.leading(name.topic, request.topic_id, name.partition, None)
    if isinstance(leading, ErrorCode):
        raise error_for(leading)
    partition, leader = leading
    if not partition.config.klamm_copy_of:
        raise PolicyViolationError(f"the topic {name.topic!r} is not a copy: it lacks the setting {COPY_OF}")
    if reason := replicas.partitions.write_refusal or partition.bucket.write_refusal:
        raise PolicyViolationError(reason)
    if leader.state.under_min_isr:
        raise error_for(ErrorCode.NOT_ENOUGH_REPLICAS)
    jumps = 0 <= request.expected_end < request.start_offset
    if partition.log.log_end_offset == request.expected_end and (request.batches or jumps):
        if jumps or not leader.produced_batches:
            audit()
        try:
            _append(partition, leader, request)
        except UnpreparedAppend as unprepared:
            await unprepared.prepare()
            return await append_copy(replicas, request, timeout_ms)
    end_offset = await _committed_end(replicas, leader, timeout_ms)
    # Also in a retry, whose first attempt may have ended before this.
    if jumps and request.start_offset <= end_offset and not request.keep_records:
        (deleted,) = await replicas.delete_records([RecordDeletion(name, request.start_offset)], timeout_ms)
        if deleted.error:
            raise RequestTimedOutError(f"not all replicas have moved their start yet ({deleted.error.name})")
    return end_offset


async def _committed_end(replicas: ReplicaManager, leader: LeaderReplica, timeout_ms: int) -> Offset:
    end_offset = leader.state.log_end_offset
    if leader.state.high_watermark < end_offset:
        committed: asyncio.Future[list[ProduceOutcome]] = asyncio.get_running_loop().create_future()
        replicas.appender.wait_for_acks(
            [ProduceOutcome(ErrorCode.NONE)], [(0, leader, end_offset)], ACKS_ALL, timeout_ms, committed
        )
        if error := (await committed)[0].error:
            raise error_for(error)
    return end_offset


def _append(partition: Partition, leader: LeaderReplica, request: CopyAppend) -> None:
    log = partition.log
    batches = bytearray(request.batches)
    headers = _stamp(batches, log.log_end_offset, leader.leader_epoch)
    if max(request.start_offset, headers[-1].next_offset if headers else 0) > _OFFSET_MAX:
        raise InvalidRecordError(f"offsets must be below {_OFFSET_MAX}")
    jump_to = min(request.start_offset, headers[0].base_offset) if headers else request.start_offset
    # After a jump, the log no longer ends where the request expects, so the request could not be repeated.
    rolling = Rolling.WHEN_SYNCED if jump_to > log.log_end_offset else Rolling.WHEN_PREPARED
    try:
        if jump_to > log.log_end_offset:
            has_gap = jump_to - log.log_end_offset > _FILLED_MAX
            leader.append_copy(_jump(log, jump_to, leader.leader_epoch), gaps=has_gap)
        leader.append_copy(batches, gaps=True, rolling=rolling)
    except KafkaStorageError as error:
        partition.suspend(error)
        raise
    leader.count_copied(len(headers))
    partition.traffic.produced(len(batches), sum(header.record_count for header in headers))


def _stamp(batches: bytearray, end_offset: int, leader_epoch: LeaderEpoch) -> list[RecordBatchHeader]:
    """Checks the batches, and gives them this leader's epoch.

    :raises KafkaError: they must not be appended.
    """
    headers = []
    position = 0
    while position < len(batches):
        try:
            header = check_batch(batches, position)
        except CorruptRecordError as error:  # clients would retry that
            raise InvalidRecordError(f"after offset {end_offset}: {error}") from None
        if header.base_offset < end_offset:
            raise InvalidRecordError(f"a batch begins at offset {header.base_offset}, but the copy is at {end_offset}")
        set_offset_and_epoch(batches, header.base_offset, leader_epoch, position)
        headers.append(header)
        position = position + header.size_bytes
        end_offset = header.next_offset
    return headers


def _jump(log: PartitionLog, end_offset: int, leader_epoch: LeaderEpoch) -> bytearray:
    """Returns batches for the offsets from the end of the log up to `end_offset`.

    They first abort the open transactions, whose markers may have been at these offsets. The source has deleted their
    records, and a transaction that is still open at the source begins again with its next batch.
    """
    batches = bytearray()
    offset = int(log.log_end_offset)
    for producer_id, entry in log.producer_entries():
        if entry.transaction_start is not None and offset < end_offset:
            producer = ProducerId(producer_id), ProducerEpoch(entry.epoch), LeaderEpoch(entry.coordinator_epoch)
            marker = encode_marker(TransactionMarker(*producer, commits=False), entry.last_timestamp_ms)
            set_offset_and_epoch(marker, offset, leader_epoch)
            batches = batches + marker
            offset = offset + 1
    for first in range(max(offset, end_offset - _FILLED_MAX), end_offset, RELATIVE_OFFSET_MAX):
        batches += filler(first, min(first + RELATIVE_OFFSET_MAX, end_offset), leader_epoch)
    return batches
