"""A leader's part in a round: it takes the ends of its partitions, and puts their newest batches as a *tail*.

The ends of all brokers must be one consistent cut (rule B14). Each step begins when all brokers have finished the last:

    PREPARE       catch up with the round's metadata, and see that no commit is stuck
    HOLD          delay new commits, and wait until the decided ones have all their markers
    TAKE_STARTS   the ends of __consumer_offsets, and the starts of all partitions
    TAKE_ENDS     the ends of all other partitions
    RELEASE       let commits go on. The cut is void if the hold has ended before
    PUT_TAIL      read what the bucket lacks up to these ends, and put it

So a transaction that is open in one partition at the cut is committed in none. Whatever has been noted as done, such as
a committed offset, a finished job, or a delayed record that was moved on, has its records before the ends.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from crc32c import crc32c

from ...cluster.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode, KafkaError
from ...proto.records.batch import batches
from ...proto.rounds_pb2 import RoundPartition, RoundRequest, RoundResponse, Tail
from ..bucket.bucket import Bucket
from ..bucket.objects import OBJECT_BYTES
from ..bucket.round_objects import tail_key
from ..bucket.store import BucketError
from ..log.copy_source import position_of, read_also_hidden
from ..membership.metadata_follower import MetadataFollower
from ..replication.leader_replica import PartitionKey
from ..replication.partition import Partition
from ..replication.partitions import Partitions
from ..transactions.coordinator import TransactionCoordinator
from ..transactions.marker_writer import OFFSETS_TOPIC
from .uploader import Uploader

WAIT_MS: Final = 2_000
"""How long PREPARE waits for the metadata, and for commits."""
BACKLOG_BYTES_MAX: Final = 2 * OBJECT_BYTES
"""A longer backlog is uploaded whatever remote.copy.lag.* say. A round waits if it would need twice as much."""
_READ_BYTES: Final = 512 << 10
_POLL_S: Final = 0.002


class RoundError(KafkaError):
    """This attempt to make a round has failed. The next one may succeed."""

    error_code = ErrorCode.OPERATION_NOT_ATTEMPTED


@dataclass(slots=True)
class _Cut:
    cut_id: int
    starts: dict[PartitionKey, int] = field(default_factory=dict)
    ends: dict[PartitionKey, int] = field(default_factory=dict)


class _TailRange(NamedTuple):
    """The offsets of a partition that the new tail must have."""

    partition: Partition
    start_offset: int
    end_offset: int


class Cuts:
    """Carries out one broker's steps in the attempt at a round that has begun last."""

    def __init__(
        self,
        bucket: Bucket,
        partitions: Partitions,
        metadata: MetadataFollower,
        transactions: TransactionCoordinator,
        uploaders: Mapping[Partition, Uploader],
    ) -> None:
        self._bucket = bucket
        self._partitions = partitions
        self._metadata = metadata
        self._transactions = transactions
        self._uploaders = uploaders
        self._cut = _Cut(0)

    async def take_step(self, request: RoundRequest) -> RoundResponse:
        """Carries out one step of a round.

        :raises KafkaError: the attempt has failed.
        """
        step = request.step
        hold = self._transactions.hold
        if step == RoundRequest.PREPARE:
            return await self._prepare(request)
        cut = self._cut
        if request.cut_id != cut.cut_id:
            raise RoundError("another round has begun")
        if step == RoundRequest.HOLD:
            await self._hold(request.hold_ms)
        elif step == RoundRequest.TAKE_STARTS:
            led = self._led()
            cut.starts = {partition.key: partition.start_offset for partition in led}
            cut.ends = {
                partition.key: partition.high_watermark for partition in led if partition.topic == OFFSETS_TOPIC
            }
        elif step == RoundRequest.TAKE_ENDS:
            cut.ends = {partition.key: partition.high_watermark for partition in self._led()} | cut.ends
        elif step == RoundRequest.RELEASE:
            if not hold.is_held:
                raise RoundError(f"the brokers have not taken their ends within {request.hold_ms} ms")
            hold.end()
        else:
            return await self._put_tail(cut, request)
        return RoundResponse()

    def _led(self) -> list[Partition]:
        return [partition for partition in self._partitions.by_key.values() if partition.leader is not None]

    async def _prepare(self, request: RoundRequest) -> RoundResponse:
        self._transactions.hold.end()
        self._cut = _Cut(request.cut_id)
        wait_ms = int(WAIT_MS * self._partitions.timeout_factor)
        if not await self._metadata.wait_for(request.round, wait_ms):
            raise RoundError("its metadata are behind")
        ends_ms = self._partitions.clock.monotonic_ms() + wait_ms
        committing = [(transaction, transaction.metadata) for transaction in self._transactions.committing()]
        for transaction, state in committing:
            while transaction.is_committing and transaction.metadata is state:
                if self._partitions.clock.monotonic_ms() > ends_ms:
                    raise RoundError(f"the commit of {transaction.transactional_id[:100]!r} cannot write its markers")
                await asyncio.sleep(_POLL_S)
        offsets_sum = 0
        for partition in self._led():
            assert partition.leader is not None
            # More may be committed than the high watermark of a new leader says (KIP-207).
            if partition.high_watermark < partition.leader.state.leader_epoch_start_offset:
                raise RoundError(f"the new leader of {partition} waits for its replicas")
            offsets_sum += partition.start_offset + partition.high_watermark
        return RoundResponse(offsets_sum=offsets_sum % 2**64)

    async def _hold(self, hold_ms: int) -> None:
        transactions = self._transactions
        hold = self._transactions.hold
        if any(shard.check() for shard in transactions.shards()):
            raise RoundError("its transaction coordinator is not ready")
        hold.begin(hold_ms)
        while hold.passed or transactions.committing():
            await asyncio.sleep(_POLL_S)
            if not hold.is_held:
                raise RoundError(f"its commits have not ended within {hold_ms} ms")

    # --- the tail --------------------------------------------------------------------------------------------

    async def _put_tail(self, cut: _Cut, request: RoundRequest) -> RoundResponse:
        offsets_sum = sum(cut.starts.values()) + sum(cut.ends.values())
        response = RoundResponse(offsets_sum=offsets_sum % 2**64)
        wanted: list[_TailRange] = []
        time_slice = TimeSlice()
        for task in request.tasks:
            key = task.before.topic_id, task.before.partition
            partition = self._partitions.by_key.get(key)
            if partition is None or key not in cut.starts or key not in cut.ends:
                raise RoundError("it has no log for a partition that it should lead")
            entry = response.partitions.add(
                topic_id=task.before.topic_id,
                partition=task.before.partition,
                start_offset=cut.starts[key],
                end_offset=cut.ends[key],
            )
            offset = _plan(partition, task, entry, request.round)
            if offset < entry.end_offset:
                wanted.append(_TailRange(partition, offset, entry.end_offset))
            await time_slice.pause()

        behind = [partition for partition, offset, _ in wanted if self._is_far_behind(partition, offset)]
        if behind:
            raise RoundError(f"{behind[0]} waits for the upload of its older records")

        tail = Tail()
        size_bytes = 0
        for partition, offset, end_offset in wanted:
            removed_below = partition.log.state.removed_below
            while offset < end_offset:
                piece = _read_piece(partition, offset, end_offset, removed_below)
                tail.pieces.append(piece)
                offset = piece.end_offset
                size_bytes += len(piece.records)
                if size_bytes >= OBJECT_BYTES:  # this limits the memory
                    await self._put(tail, request.round, response)
                    tail = Tail()
                    size_bytes = 0
                await time_slice.pause()
        if tail.pieces:
            await self._put(tail, request.round, response)
        return response

    def _is_far_behind(self, partition: Partition, offset: int) -> bool:
        """Returns True if too much lies beyond this offset for a tail.

        It hurries the partition's uploader before it comes to that.
        """
        log = partition.log
        uploader = self._uploaders.get(partition)
        if log.size_bytes <= BACKLOG_BYTES_MAX or offset < log.segments.base_offset:
            return False
        if uploader is not None and uploader.backlog_bytes > BACKLOG_BYTES_MAX:
            uploader.is_flush_wanted = True
        size_bytes = sum(segment.size for segment in log.segments.from_offset(offset)) - position_of(log, offset)
        return size_bytes > 2 * BACKLOG_BYTES_MAX

    async def _put(self, tail: Tail, number: int, response: RoundResponse) -> None:
        key = tail_key(self._bucket.prefix, number, os.urandom(8))
        data = tail.SerializeToString()
        await put_checked(self._bucket, key, data)
        response.tails.add(key=key, round=number, crc=crc32c(data))


async def put_checked(bucket: Bucket, key: str, data: bytes) -> None:
    """Puts an object and reads it back, because some servers store what was damaged on its way."""
    await bucket.put(key, data)
    if bytes(await bucket.get(key)) != data:
        raise BucketError(f"{key} was not stored as it was sent")


def _plan(partition: Partition, task: RoundRequest.Task, entry: RoundPartition, number: int) -> int:
    """Completes `entry`, which has the start and the end. Returns the first offset that the new tail must have."""
    log = partition.log
    before = task.before
    end_offset = entry.end_offset

    def goes_on_at(offset: int, leader_epoch: int) -> bool:
        """Returns False if the log has other records below `offset` by now, or has dropped tombstones after it."""
        return log.state.removed_below <= offset <= end_offset and partition.continues(offset, leader_epoch)

    last_epoch = log.epoch_cache.epoch_for_offset(end_offset - 1)
    entry.last_leader_epoch = -1 if last_epoch is None else last_epoch
    has_objects = task.objects_epoch >= 0 and goes_on_at(task.objects_end, task.objects_epoch)
    if task.is_tiered:
        if end_offset < task.objects_end or not partition.continues_bucket:
            raise RoundError(f"{partition} does not continue its objects")
        entry.start_offset = task.objects_start
        offset = task.objects_end
    elif has_objects and task.objects_start <= entry.start_offset:
        offset = max(entry.start_offset, task.objects_end)
    else:
        offset = entry.start_offset
    if partition.config.remote_log_copy_disable:
        entry.is_left_out = True
        entry.tails_offset = end_offset
        return end_offset
    is_covered = before.first_round and before.tails_offset <= offset <= before.end_offset
    if is_covered and goes_on_at(before.end_offset, before.last_leader_epoch):
        entry.first_round = before.first_round
        entry.tails_offset = before.tails_offset
        return before.end_offset
    entry.first_round = number
    entry.tails_offset = offset
    return offset


def _read_piece(partition: Partition, offset: int, end_offset: int, removed_below: int) -> Tail.Piece:
    """Reads the next piece of a tail. `removed_below` is the log's value when the first piece was read."""
    log = partition.log
    state = log.state
    if partition.leader is None or log.closed or log.log_end_offset < end_offset:
        raise RoundError(f"it no longer leads {partition}")
    # Compaction may have removed a record in favour of one that is after the cut.
    if end_offset < state.cleaned_by <= log.log_end_offset or state.removed_below > max(removed_below, offset):
        raise RoundError(f"{partition} was compacted during the round")
    if offset < log.segments.base_offset:
        raise RoundError(f"offset {offset} of {partition} is in no object, and no longer on the disk")
    data = bytes(read_also_hidden(log, offset, end_offset, _READ_BYTES))
    next_offset = max((header.next_offset for _, header in batches(data)), default=end_offset)
    topic_id, number = partition.key
    return Tail.Piece(topic_id=topic_id, partition=number, base_offset=offset, end_offset=next_offset, records=data)
