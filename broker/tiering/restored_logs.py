"""Writes the logs of a restore point into empty replicas, for `klamm restore`.

Replicas on different machines get the same bytes, so nothing here depends on a clock or on chance.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager, suppress
from functools import partial
from typing import Any, Final

from ...base.background import start_awaited
from ...cluster.image import MetadataImage
from ...cluster.topic_names import OFFSETS_TOPIC
from ...proto.bucket_pb2 import RemoteLogRecord
from ...proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId
from ...proto.records.batch import batches, filler
from ...proto.records.transaction_marker import TransactionMarker, closing_marker, encode_marker
from ...proto.rounds_pb2 import RestorePlan, RoundPartition, RoundTail, Tail
from ...transport.cancellation import end_tasks
from ..bucket.object_list import ObjectList, read_footer
from ..bucket.objects import Block
from ..bucket.rehearsal_store import RehearsalStore
from ..bucket.round_objects import decode_tail
from ..bucket.store import DamagedObjectError, Store, UnreadableObjectError
from ..coordination.batches import decode_batch, encode_batch
from ..coordination.replay import Replay, TransactionalReplay
from ..log.partition_log import PartitionLog
from ..replication.leader_replica import PartitionKey
from ..transactions.marker_writer import TRANSACTIONS_TOPIC
from ..transactions.metadata import PRODUCER_EPOCH_MAX, TransactionMetadata
from ..transactions.records import transaction_record
from ..transactions.replay import TransactionReplay
from .restored_groups import RestoredGroups
from .rules import still_mergeable

_DOWNLOADS: Final = 8
_FENCING_EPOCH: Final = ProducerEpoch(PRODUCER_EPOCH_MAX)
"""No client has it, and the next one gets a new producer id."""


class RestoredPartition:
    """The replicas of one partition that are on this machine. Without any, its records are only read and checked."""

    def __init__(
        self, topic: str, entry: RoundPartition, record: RemoteLogRecord, logs: Sequence[PartitionLog]
    ) -> None:
        self.name = f"{topic}-{entry.partition}"
        self.entry = entry
        self.record = record
        self.logs = logs
        if record.is_tiered:
            self.start_offset = Offset(record.end_offset)
        elif entry.is_left_out:
            self.start_offset = Offset(entry.end_offset)
        else:
            self.start_offset = Offset(entry.start_offset)
        self.complete_below: int = self.start_offset  # compaction may have removed the last records before it
        self.aborted_count = 0

    async def begin(self, store: Store) -> None:
        """Moves the empty logs to their start, and gives those of a tiered partition its producers."""
        if self.start_offset:
            for log in self.logs:
                log.explain_restart(self.start_offset)
                log.truncate_fully_and_start_at(self.start_offset)
        if self.record.is_tiered and self.record.newest:
            try:
                footer = await read_footer(store, self.record.newest[-1])
            except UnreadableObjectError:  # only retries of old producers need it, and the brokers report the damage
                return
            for log in self.logs:
                log.take_producers(footer.producers)

    async def blocks(self, store: Store) -> list[Block]:
        """Returns the blocks that the logs need before the tails."""
        if self.entry.is_left_out or self.entry.tails_offset <= self.start_offset:
            return []
        listed = await ObjectList.load(store, self.record)
        return list(listed.blocks_from(self.start_offset))

    def append(self, base_offset: int, end_offset: int, data: bytes, now_ms: int) -> None:
        """Appends what is new of these batches, which are all that were between the offsets."""
        if self.entry.held_since_ms and self.complete_below >= self.entry.end_offset:
            return  # its leader had put these before the restore point held it back
        if base_offset > self.complete_below:
            raise self._incomplete()
        if end_offset > self.complete_below:
            new_positions = (position for position, header in batches(data) if header.next_offset > self.complete_below)
            first = next(new_positions, len(data))
            for log in self.logs:
                log.append_as_follower(memoryview(data)[first:], now_ms=now_ms, gaps=True)
            self.complete_below = end_offset

    def finish(self, image: MetadataImage, now_ms: int) -> None:
        """Takes the logs to their end, aborts the open transactions, and fences the clients of the lost cluster.

        :param image: the metadata of the restored cluster
        """
        leader_epoch = LeaderEpoch(image.first_leader_epoch - 1)  # no leader has had it
        end_offset = self.entry.end_offset
        if self.complete_below < end_offset and not self.entry.is_left_out:
            raise self._incomplete()
        for log in self.logs:
            is_copy = bool(image.topic_config(log.topic_partition.topic).klamm_copy_of)
            if log.log_end_offset < end_offset:  # the last records were compacted or left out
                log.append_as_follower(self._last_batch(log, is_copy=is_copy), now_ms=now_ms, gaps=True)
            log.advance_log_start_to(self.start_offset)
            if is_copy:
                continue  # its next offsets, and the ends of its transactions, come from its source
            producer_ids = [ProducerId(producer_id) for producer_id, _ in log.producer_entries()]
            writing = [producer_id for producer_id in producer_ids if log.open_transaction(producer_id) is not None]
            for producer_id in writing:
                marker = TransactionMarker(producer_id, _FENCING_EPOCH, leader_epoch, commits=False)
                log.append_as_leader(encode_marker(marker, now_ms), leader_epoch=leader_epoch, now_ms=now_ms)
            self.aborted_count = len(writing)
            if log.topic_partition.topic == TRANSACTIONS_TOPIC:
                _fence_producers(log, leader_epoch, now_ms)
            elif log.topic_partition.topic == OFFSETS_TOPIC:
                _restore_groups(log, image, leader_epoch, now_ms)

    def _last_batch(self, log: PartitionLog, *, is_copy: bool) -> bytes:
        """Returns a batch for the restore point's last offset, which has no record."""
        end_offset = self.entry.end_offset
        leader_epoch = max(log.latest_epoch or 0, self.entry.last_leader_epoch)
        if is_copy:  # the copier would take a marker for a difference from the source
            return filler(end_offset - 1, end_offset, leader_epoch)
        return closing_marker(end_offset - 1, leader_epoch)

    @contextmanager
    def named_in_errors(self) -> Iterator[None]:
        try:
            yield
        except UnreadableObjectError as error:
            raise type(error)(f"{self.name}: {error}") from None

    def _incomplete(self) -> DamagedObjectError:
        return DamagedObjectError(f"nothing has offset {self.complete_below} of {self.name}")


async def write_logs(
    store: Store, plan: RestorePlan, partitions: Mapping[PartitionKey, RestoredPartition], image: MetadataImage
) -> None:
    """Writes the records of a restore point into the logs of the restored cluster, whose metadata are `image`.

    :raises UnreadableObjectError: the restore point is not complete.
    :raises KafkaError: the bucket or a disk has failed.
    """
    state = plan.round

    async def begin(partition: RestoredPartition) -> list[tuple[RestoredPartition, Block]]:
        with partition.named_in_errors():
            await partition.begin(store)
            return [(partition, block) for block in await partition.blocks(store)]

    async def get_block(partition: RestoredPartition, block: Block) -> tuple[RestoredPartition, Block, bytes]:
        with partition.named_in_errors():
            data = await store.get(block.key, block.position, block.position + block.size_bytes)
            block.check(data)
        return partition, block, bytes(data[: block.records_bytes])

    async def get_tail(tail: RoundTail) -> tuple[int, Tail]:
        return tail.round, decode_tail(tail, await store.get(tail.key))

    blocks: list[tuple[RestoredPartition, Block]] = []
    async for own_blocks in _in_order(partial(begin, partition) for partition in partitions.values()):
        blocks += own_blocks

    async with aclosing(_in_order(partial(get_block, partition, block) for partition, block in blocks)) as downloads:
        async for partition, block, data in downloads:
            partition.append(block.base_offset, block.end_offset, data, state.time_ms)

    async with aclosing(_in_order(partial(get_tail, tail) for tail in state.tails)) as tails:
        async for number, tail in tails:
            for piece in tail.pieces:
                wanted = partitions.get((piece.topic_id, piece.partition))
                if wanted is not None and 0 < wanted.entry.first_round <= number:
                    wanted.append(piece.base_offset, piece.end_offset, piece.records, state.time_ms)

    for partition in partitions.values():
        partition.finish(image, plan.restored_ms)


async def copy_mergeable_objects(store: RehearsalStore, image: MetadataImage) -> None:
    """Gives a rehearsal its own copies of the small objects that the original may merge and then delete (rule B15).

    A rehearsal cannot pin them, because it never writes to the original's bucket.

    :raises BucketError: one of the two stores has failed.
    """

    async def copy(record: RemoteLogRecord) -> None:
        with suppress(UnreadableObjectError):  # the brokers report damaged history, as after any restore
            listed = await ObjectList.load(store, record)
            for entry in still_mergeable(listed.objects):
                with suppress(UnreadableObjectError):
                    await store.put(entry.key, await store.get(entry.key))

    records = [record for record in image.remote_logs.values() if record.is_tiered and still_mergeable(record.newest)]
    async for _ in _in_order(partial(copy, record) for record in records):
        pass


async def _in_order[T](calls: Iterable[Callable[[], Coroutine[Any, Any, T]]]) -> AsyncGenerator[T]:
    """Runs a few of the calls at a time, and yields their results."""
    running: deque[asyncio.Task[T]] = deque()
    try:
        for call in calls:
            running.append(start_awaited(call()))
            if len(running) >= _DOWNLOADS:
                yield await running.popleft()
        while running:
            yield await running.popleft()
    finally:
        await end_tasks(*running)


def _fence_producers(log: PartitionLog, leader_epoch: LeaderEpoch, now_ms: int) -> None:
    """Leaves each transactional id without a transaction and without a producer.

    A coordinator must not repeat the markers of a decided transaction: they could commit a part of the next one.
    """
    replay = TransactionReplay(str(log.topic_partition))
    _replay(log, replay)
    for transactional_id, old in replay.found.items():
        new = TransactionMetadata(old.current.producer_id, _FENCING_EPOCH, old.timeout_ms, updated_ms=now_ms)
        fenced = bytearray(encode_batch([transaction_record(transactional_id, new)], now_ms))
        log.append_as_leader(fenced, leader_epoch=leader_epoch, now_ms=now_ms)


def _restore_groups(log: PartitionLog, image: MetadataImage, leader_epoch: LeaderEpoch, now_ms: int) -> None:
    groups = RestoredGroups()
    _replay(log, groups)
    for record in groups.changes(image, now_ms):
        log.append_as_leader(bytearray(encode_batch([record], now_ms)), leader_epoch=leader_epoch, now_ms=now_ms)


def _replay(log: PartitionLog, replay: Replay) -> None:
    """Reads a coordinator's partition to its end."""
    offset = log.log_start_offset
    while data := log.read(offset, max_bytes=1 << 20, end_offset=log.log_end_offset):
        for position, header in batches(data):
            if header.record_count:
                batch = data[position : position + header.size_bytes]
                for records in decode_batch(batch, header, offset):
                    if isinstance(records, list):
                        for record in records:
                            replay.replay(record)
                    elif isinstance(replay, TransactionalReplay):
                        replay.end_transaction(records)
            offset = Offset(header.next_offset)
    for _ in replay.finish():
        pass  # a restore needs no pauses between the steps
