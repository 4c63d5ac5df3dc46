"""A leader's part in a restore point: it takes the ends of its partitions, and puts their newest batches as a *tail*.

`cuts/leader.py` has the steps of the cut itself. These follow it:

    LIST_TIES     only if a partition is held back: say what depends on it (`holding_back.py`)
    PUT_TAIL      read what the bucket lacks up to the cut's ends, and put it
"""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple, override

from crc32c import crc32c

from ...cluster.topic_names import OFFSETS_TOPIC
from ...node.process.time_slice import TimeSlice
from ...proto.errors import KafkaError
from ...proto.identifiers import Offset
from ...proto.kafka_types import WireError
from ...proto.records.batch import batches
from ...proto.rounds_pb2 import RoundPartition, RoundRequest, RoundResponse, RoundTail, Tail, TiedPartitions
from ..bucket.bucket import Bucket
from ..bucket.objects import OBJECT_BYTES
from ..bucket.round_objects import tail_key
from ..bucket.store import BucketError
from ..coordination.batches import decode_batch
from ..cuts.leader import Cut, LeaderCuts, RestorePointError, obstacle, partition_names
from ..groups.share.stored_records import KEY_PREFIX, parse_stored_key
from ..log.views.copy_source import bytes_from, read_also_hidden
from ..membership.metadata_follower import MetadataFollower
from ..replication.leader_replica import PartitionKey
from ..replication.partition import Partition
from ..replication.partitions import Partitions
from ..transactions.coordinator import TransactionCoordinator
from ..transactions.metadata import TransactionState
from ..transactions.records import parse_metadata
from .holding_back import OLDER_LOG
from .uploader import Uploader

BACKLOG_BYTES_MAX: Final = 2 * OBJECT_BYTES
"""A longer backlog is uploaded whatever remote.copy.lag.* say. With twice as much, a partition is held back."""
TAIL_BYTES_MAX: Final = 16 * OBJECT_BYTES
"""The most that one partition adds to a restore point's tails, which alone can hold an open transaction."""
_READ_BYTES: Final = 512 << 10


class _TailRange(NamedTuple):
    """The offsets of a partition that the new tail must have."""

    partition: Partition
    start_offset: int
    end_offset: int


class Cuts(LeaderCuts):
    """Carries out one broker's steps in the attempt at a restore point that has begun last."""

    def __init__(
        self,
        bucket: Bucket,
        partitions: Partitions,
        metadata: MetadataFollower,
        transactions: TransactionCoordinator,
        uploaders: Mapping[Partition, Uploader],
    ) -> None:
        super().__init__(partitions, metadata, transactions)
        self._bucket = bucket
        self._uploaders = uploaders

    @override
    async def _prepare(self, request: RoundRequest) -> RoundResponse:
        response = await super()._prepare(request)
        older = (partition for partition in self._led() if partition.bucket.write_refusal)
        response.obstacles.extend(obstacle(str(partition), OLDER_LOG) for partition in older)
        return response

    @override
    async def _use_cut(self, cut: Cut, request: RoundRequest) -> RoundResponse:
        if request.step == RoundRequest.LIST_TIES:
            return await self._list_ties(cut, request)
        return await self._put_tail(cut, request)

    def _partition_of(self, cut: Cut, key: PartitionKey) -> Partition:
        partition = self._partitions.by_key.get(key)
        if partition is None or key not in cut.starts or key not in cut.ends:
            raise RestorePointError("its leader has no usable log")
        return partition

    # --- the ties --------------------------------------------------------------------------------------------

    async def _list_ties(self, cut: Cut, request: RoundRequest) -> RoundResponse:
        """Reads what the coordinators have stored between the previous restore point and this cut.

        Their memory would not do, because the broker that has failed may have been a coordinator too.
        """
        response = RoundResponse()
        commits: set[tuple[str, ...]] = set()
        for task in request.tasks:
            before = task.before
            partition = self._partition_of(cut, (before.topic_id, before.partition))
            end_offset = cut.ends[partition.key]
            last_end = before.end_offset
            is_continued = not last_end or partition.bucket.log_continues(last_end, before.last_leader_epoch)
            if partition.topic == OFFSETS_TOPIC:
                await _note_queues(response, partition, before.end_offset if is_continued else 0, end_offset)
            elif is_continued:
                commits |= await _commits_between(partition, before.end_offset, end_offset)
            else:
                raise RestorePointError(f"{partition} has lost records since the last restore point")
        response.commits.extend(TiedPartitions(names=names) for names in sorted(commits))
        return response

    # --- the tail --------------------------------------------------------------------------------------------

    async def _put_tail(self, cut: Cut, request: RoundRequest) -> RoundResponse:
        offsets_sum = sum(cut.starts.values()) + sum(cut.ends.values())
        response = RoundResponse(offsets_sum=offsets_sum % 2**64)
        wanted: list[_TailRange] = []
        time_slice = TimeSlice()
        for task in request.tasks:
            key = task.before.topic_id, task.before.partition
            try:
                partition = self._partition_of(cut, key)
                entry = response.partitions.add(
                    topic_id=task.before.topic_id,
                    partition=task.before.partition,
                    start_offset=cut.starts[key],
                    end_offset=cut.ends[key],
                )
                offset = _plan(partition, task, entry, request.round)
                if offset < entry.end_offset:
                    self._check_backlog(partition, offset)
                    wanted.append(_TailRange(partition, offset, entry.end_offset))
            except KafkaError as error:
                response.obstacles.append(obstacle(task.name, f"cannot be copied: {error}"))
            await time_slice.pause()

        if request.may_hold_back or not response.obstacles:
            response.tails.extend(await put_tails(self._bucket, request.round, _pieces(wanted, response)))
        return response

    def _check_backlog(self, partition: Partition, offset: int) -> None:
        """Checks that a tail can take what lies beyond this offset, and hurries the uploader before it cannot.

        :raises RestorePointError: it is too much.
        """
        log = partition.log
        uploader = self._uploaders.get(partition)
        if log.size_bytes <= BACKLOG_BYTES_MAX or offset < log.first_stored_offset:
            return
        if uploader is not None and uploader.backlog_bytes > BACKLOG_BYTES_MAX:
            uploader.is_flush_wanted = True
        size_bytes = bytes_from(log, offset)
        unstable_bytes = bytes_from(log, max(offset, partition.last_stable_offset))
        if size_bytes - unstable_bytes > 2 * BACKLOG_BYTES_MAX:
            raise RestorePointError("it waits for the upload of its older records")
        if size_bytes > TAIL_BYTES_MAX:
            raise RestorePointError(f"{unstable_bytes >> 20} MiB wait for the end of an open transaction")


async def _commits_between(partition: Partition, offset: int, end_offset: int) -> set[tuple[str, ...]]:
    """Returns the partitions of each commit that was decided between two offsets of __transaction_state.

    :raises RestorePointError: compaction has removed some of these records.
    """
    commits = set()
    record_count = 0
    async for _, value in _state_records(partition, offset, end_offset):
        record_count += 1
        with suppress(WireError):  # a tombstone, or a record that the coordinator skips too
            state = parse_metadata(value)
            if state is not None and state.state is TransactionState.PREPARE_COMMIT:
                commits.add(partition_names(state))
    if record_count != end_offset - offset:
        raise RestorePointError(
            f"{partition} no longer shows which transactions have committed since the last restore point"
        )
    return commits


async def _note_queues(response: RoundResponse, partition: Partition, offset: int, end_offset: int) -> None:
    """Adds the progress that queues have stored between two offsets of __consumer_offsets to the response."""
    queues = set()
    async for key, _ in _state_records(partition, offset, end_offset):
        with suppress(WireError):  # not every record is about progress
            if key.startswith(KEY_PREFIX) and (stored_key := parse_stored_key(key, with_updates=True)):
                group_id, source = stored_key
                queues.add((group_id, source.topic_id.bytes))
    for group_id, topic_id in sorted(queues):
        response.progress.add(group_id=group_id, topic_id=topic_id, stored_in=str(partition))


async def _state_records(partition: Partition, offset: int, end_offset: int) -> AsyncIterator[tuple[bytes, bytes]]:
    """Yields the keys and values that a coordinator has stored between two offsets. Tombstones are empty."""
    offset = max(offset, partition.log.log_start_offset)
    time_slice = TimeSlice()
    while offset < end_offset:
        piece = _read_piece(partition, offset, end_offset, partition.log.compaction_marks.removed_below)
        data = piece.records
        for position, header in batches(data):
            if header.record_count:
                for records in decode_batch(data[position : position + header.size_bytes], header, Offset(offset)):
                    for record in records if isinstance(records, list) else ():
                        yield record.key, record.value or b""
            await time_slice.pause()
        offset = piece.end_offset


async def _pieces(wanted: list[_TailRange], response: RoundResponse) -> AsyncIterator[Tail.Piece]:
    """Yields the records of these ranges, and adds each partition that cannot be read to the response's obstacles."""
    time_slice = TimeSlice()
    for partition, offset, end_offset in wanted:
        removed_below = partition.log.compaction_marks.removed_below
        while offset < end_offset:
            try:
                piece = _read_piece(partition, offset, end_offset, removed_below)
            except KafkaError as error:
                response.obstacles.append(obstacle(str(partition), f"cannot be read: {error}"))
                break
            yield piece
            offset = piece.end_offset
            await time_slice.pause()


async def put_tails(bucket: Bucket, number: int, pieces: AsyncIterator[Tail.Piece]) -> list[RoundTail]:
    """Puts the pieces as tails of the restore point with this number."""
    tails = []
    tail = Tail()
    size_bytes = 0
    async for piece in pieces:
        tail.pieces.append(piece)
        size_bytes += len(piece.records)
        if size_bytes >= OBJECT_BYTES:  # this limits the memory
            tails.append(await _put(bucket, number, tail))
            tail = Tail()
            size_bytes = 0
    if tail.pieces:
        tails.append(await _put(bucket, number, tail))
    return tails


async def _put(bucket: Bucket, number: int, tail: Tail) -> RoundTail:
    key = tail_key(bucket.prefix, number, os.urandom(8))
    data = tail.SerializeToString()
    await put_checked(bucket, key, data)
    return RoundTail(key=key, round=number, crc=crc32c(data))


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
        return log.compaction_marks.removed_below <= offset <= end_offset and partition.bucket.log_continues(
            offset, leader_epoch
        )

    last_epoch = log.epoch_for_offset(end_offset - 1)
    entry.last_leader_epoch = -1 if last_epoch is None else last_epoch
    has_objects = task.objects_epoch >= 0 and goes_on_at(task.objects_end, task.objects_epoch)
    if task.is_tiered:
        if end_offset < task.objects_end or not partition.bucket.is_continued:
            raise RestorePointError(f"{partition} does not continue its objects")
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
    # The tails may have further pieces of a partition that was held back, from a log that has changed since.
    if is_covered and not before.held_since_ms and goes_on_at(before.end_offset, before.last_leader_epoch):
        entry.first_round = before.first_round
        entry.tails_offset = before.tails_offset
        return before.end_offset
    entry.first_round = number
    entry.tails_offset = offset
    return offset


def _read_piece(partition: Partition, offset: int, end_offset: int, removed_below: int) -> Tail.Piece:
    """Reads the next piece of a tail. `removed_below` is the log's value when the first piece was read."""
    log = partition.log
    marks = log.compaction_marks
    if partition.leader is None or log.closed or log.log_end_offset < end_offset:
        raise RestorePointError(f"it no longer leads {partition}")
    # Compaction may have removed a record in favour of one that is after the cut.
    if end_offset < marks.cleaned_by <= log.log_end_offset or marks.removed_below > max(removed_below, offset):
        raise RestorePointError(f"{partition} was compacted during the backup")
    if offset < log.first_stored_offset:
        raise RestorePointError(f"offset {offset} of {partition} is in no object, and no longer on the disk")
    data = bytes(read_also_hidden(log, offset, end_offset, _READ_BYTES))
    next_offset = max((header.next_offset for _, header in batches(data)), default=end_offset)
    topic_id, number = partition.key
    return Tail.Piece(topic_id=topic_id, partition=number, base_offset=offset, end_offset=next_offset, records=data)
