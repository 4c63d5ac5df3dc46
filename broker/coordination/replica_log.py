"""Implements a coordinator's log on this broker's own replicas.

Every append is made under the coordinator's leader epoch, so it succeeds only while that leadership lasts (rule
21).
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Sequence
from typing import override

from ...base.background import start_awaited
from ...base.clock import Clock
from ...node.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode, KafkaStorageError
from ...proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicPartition
from ...proto.records.batch import parse_header
from ...proto.records.transaction_marker import TransactionMarker
from ..replication.deadline_timer import DeadlineTimer
from ..replication.leader_replica import LeaderReplica
from ..replication.partition import Partition
from ..replication.partition_request import ACKS_ALL, PartitionProduce, ProduceOutcome
from ..replication.purgatory import WaitingProduce
from ..replication.replica_manager import ReplicaManager
from ..replication.transactions.verification import ProducerTransaction
from .batches import Producer, batches_to_replay, decode_batch, encode_batch
from .effects import StateRecord
from .replay import LogRecord
from .state_log import Appended, NotCoordinatingError, StateLog

logger = logging.getLogger(__name__)


class ReplicaStateLog:
    """Implements `StateLog`."""

    def __init__(
        self,
        replica_manager: ReplicaManager,
        clock: Clock,
        timer: DeadlineTimer[WaitingProduce],
        *,
        topic_partition: TopicPartition,
        topic_id: TopicId,
        leader_epoch: LeaderEpoch,
    ) -> None:
        self._replica_manager = replica_manager
        self._clock = clock
        self._timer = timer
        self._topic_partition = topic_partition
        self._topic_id = topic_id
        self._leader_epoch = leader_epoch

    @override
    def __str__(self) -> str:
        return str(self._topic_partition)

    @property
    def partition(self) -> int:
        return self._topic_partition.partition

    @property
    def leader_epoch(self) -> LeaderEpoch:
        return self._leader_epoch

    @property
    def max_batch_bytes(self) -> int:
        replica = self._replica_manager.partitions.get(*self._topic_partition)
        return 0 if replica is None else replica.config.max_message_bytes

    def _led(self) -> tuple[Partition, LeaderReplica] | None:
        replica = self._replica_manager.partitions.get(*self._topic_partition)
        if (
            replica is None
            or replica.leader is None
            or replica.failure is not None
            or replica.leader_epoch != self._leader_epoch
            or replica.topic_id_partition.topic_id != self._topic_id
        ):
            return None
        return replica, replica.leader

    def _led_replica(self) -> Partition:
        led = self._led()
        if led is None:
            raise NotCoordinatingError
        return led[0]

    def leads(self) -> bool:
        return self._led() is not None

    def high_watermark(self) -> Offset:
        led = self._led()
        return Offset(0) if led is None else led[0].high_watermark

    def log_end_offset(self) -> Offset:
        return self._led_replica().log.log_end_offset

    # --- writing ---

    def append(
        self, records: Sequence[StateRecord], timeout_ms: int, producer: Producer | None = None
    ) -> Appended | ErrorCode:
        led = self._led()
        if led is None:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        request = PartitionProduce(
            topic=self._topic_partition.topic,
            topic_id=self._topic_id,
            partition=self._topic_partition.partition,
            current_leader_epoch=self._leader_epoch,
            records=encode_batch(records, self._clock.wall_ms(), producer),
            is_own_state=True,
        )
        future = start_awaited(self._replica_manager.appender.produce([request], ACKS_ALL, timeout_ms))
        if future.done() and (error := future.result()[0].error) is not ErrorCode.NONE:
            return error
        outcome: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        if future.done():
            outcome.set_result(ErrorCode.NONE)
        else:
            future.add_done_callback(lambda done: _hand_on(done, outcome))
        return Appended(led[0].log.log_end_offset, outcome)

    async def join_transaction(
        self, transaction: ProducerTransaction, producer_id: ProducerId, producer_epoch: ProducerEpoch
    ) -> ErrorCode:
        return await self._replica_manager.appender.join_transaction(
            self._topic_partition, self._topic_id, self._leader_epoch, transaction, producer_id, producer_epoch
        )

    def append_marker(
        self, marker: TransactionMarker, transaction_version: int, timeout_ms: int
    ) -> Appended | ErrorCode:
        led = self._led()
        if led is None:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        log = led[0].log
        end_offset = log.log_end_offset
        outcome = start_awaited(
            self._replica_manager.appender.append_marker(
                self._topic_partition, self._topic_id, marker, transaction_version, timeout_ms
            )
        )
        if outcome.done() and (error := outcome.result()) is not ErrorCode.NONE:
            return error
        return Appended(log.log_end_offset, outcome, is_repeated=log.log_end_offset == end_offset)

    async def committed(self, end_offset: Offset, timeout_ms: int) -> ErrorCode:
        led = self._led()
        if led is None:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        replica, leader = led
        if replica.high_watermark >= end_offset:
            return ErrorCode.NONE
        future: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()

        def complete(waiting: WaitingProduce) -> None:
            self._timer.discard(waiting)
            if not future.done():
                future.set_result(waiting.errors[0] or ErrorCode.NONE)

        waiting = WaitingProduce(1, complete)
        leader.produces.add(end_offset, waiting, 0)
        self._timer.add(waiting, timeout_ms)
        error = await future
        return error if error is not ErrorCode.NONE or self.leads() else ErrorCode.NOT_LEADER_OR_FOLLOWER

    async def flush(self) -> ErrorCode:
        try:
            await self._led_replica().log.flush(is_awaited=True)
        except NotCoordinatingError, KafkaStorageError:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return ErrorCode.NONE if self.leads() else ErrorCode.NOT_LEADER_OR_FOLLOWER

    async def still_leads(self) -> bool:
        led = self._led()
        return led is not None and await led[1].still_leads(self._replica_manager.in_touch)

    # --- reading ---

    async def read(self, slice_bytes: int) -> AsyncGenerator[list[LogRecord] | TransactionMarker]:
        """Yields the contents of the log in time slices, so that a long log does not block other work."""
        offset = self._led_replica().log.log_start_offset
        writing = set[int]()
        time_slice = TimeSlice()
        while True:
            replica = self._led_replica()
            log = replica.log
            if offset >= log.log_end_offset:
                return
            try:
                data = log.read(offset, max_bytes=slice_bytes, end_offset=log.log_end_offset, min_one_batch=True)
            except KafkaStorageError as error:
                replica.suspend(error)  # another replica may be able to read what this one cannot (rule 27)
                raise
            if not data:
                name = f"{replica.topic}-{replica.topic_id_partition.partition}"
                raise KafkaStorageError(f"{name}: nothing to read at offset {offset} of {log.log_end_offset}")
            positions, end_offset = batches_to_replay(data, writing)
            for position in positions:
                header = parse_header(data, position)
                if header.record_count:  # compaction may have emptied the batch
                    for piece in decode_batch(data[position : position + header.size_bytes], header, offset):
                        yield piece
                        await time_slice.pause()
            offset = max(offset, end_offset)
            await time_slice.pause()


def _hand_on(done: asyncio.Future[list[ProduceOutcome]], outcome: asyncio.Future[ErrorCode]) -> None:
    if not outcome.done():
        outcome.set_result(done.result()[0].error)


class ReplicaStateLogs:
    """Implements `StateLogs`. Each coordinator has one of its own."""

    def __init__(self, replica_manager: ReplicaManager, clock: Clock) -> None:
        self._replica_manager = replica_manager
        self._clock = clock
        self._timer: DeadlineTimer[WaitingProduce] = DeadlineTimer(clock, WaitingProduce.time_out)

    def open(self, topic_partition: TopicPartition, topic_id: TopicId, leader_epoch: LeaderEpoch) -> StateLog:
        return ReplicaStateLog(
            self._replica_manager,
            self._clock,
            self._timer,
            topic_partition=topic_partition,
            topic_id=topic_id,
            leader_epoch=leader_epoch,
        )

    def close(self) -> None:
        self._timer.close()
