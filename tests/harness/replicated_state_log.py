"""A model of a state topic with one partition and all its replicas, on which tests run coordinators.

Each broker has a copy of the log, a high watermark, and its own view of the leader and the epoch. A broker that
believes it leads appends to its own copy; the records are committed when every replica in sync has them. With `auto`
that is at once. A broker that was wrong about the leadership loses the records that the new leader does not have.

It also keeps the rules of transactions: a producer's first batch needs the consent of the transaction's coordinator,
which a test may replace (`verifier`), and markers are checked by their epochs. `state_log_cleaner.py` compacts it.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from uuid import UUID

from klamm.broker.coordination.batches import Producer, batch_size_bytes
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.replay import LogRecord, TransactionalRecord
from klamm.broker.coordination.state_log import Appended, NotCoordinatingError
from klamm.broker.replication.transactions.verification import ProducerTransaction
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.image import MetadataImage, TopicImage
from klamm.cluster.partition import PartitionImage
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import (
    BrokerId,
    LeaderEpoch,
    MetadataOffset,
    Offset,
    PartitionEpoch,
    ProducerEpoch,
    ProducerId,
    TopicId,
    TopicPartition,
)
from klamm.proto.records.transaction_marker import TransactionMarker

OFFSETS_TOPIC_ID = TopicId(int=1)
OFFSETS_TOPIC = "__consumer_offsets"


@dataclass
class Batch:
    epoch: int
    records: tuple[StateRecord, ...]
    written_ms: int = -1
    producer: Producer | None = None  # whose transaction the records belong to
    marker: TransactionMarker | None = None
    marker_is_gone: bool = False  # the cleaner removed it, but the log remembers the producer


@dataclass
class Replica:
    """One broker's copy of the log, and its view of the leader."""

    batches: list[Batch] = field(default_factory=list)
    high_watermark: int = 0  # in batches, which are the offsets of this model
    leads_in: int | None = None
    epoch: int = -1  # the newest that it knows
    waiting: list[tuple[int, asyncio.Future[ErrorCode]]] = field(default_factory=list)


class ReplicatedStateLog:
    """A model of the replicated partition that holds a coordinator's state. Offsets count batches."""

    def __init__(
        self, brokers: Sequence[int] = (1,), *, auto: bool = True, min_isr: int = 1, topic: str = OFFSETS_TOPIC
    ) -> None:
        self.topic = topic
        self.replicas = {broker: Replica() for broker in brokers}
        self.isr = set(brokers)
        self.leader: int = brokers[0]
        self.epoch = 0
        self.auto = auto
        self.min_isr = min_isr
        self.max_batch_bytes = 1_000_000
        self.append_errors: list[ErrorCode] = []  # for the next appends, which write nothing
        self.batches_appended = 0
        self.wall_ms: Callable[[], int] = lambda: -1
        self.verifier: Callable[[ProducerTransaction, ProducerId, ProducerEpoch], Awaitable[ErrorCode]] = _consent
        self.first_leader_epoch = 0  # of the other topics

    def image(self, topics: dict[str, int] | None = None, topic_ids: dict[str, TopicId] | None = None) -> MetadataImage:
        """The current metadata, with these other topics and their numbers of partitions."""
        replicas = tuple(map(BrokerId, self.replicas))
        made = {
            self.topic: TopicImage(
                self.topic,
                OFFSETS_TOPIC_ID,
                (
                    PartitionImage(
                        OFFSETS_TOPIC_ID,
                        0,
                        replicas,
                        tuple(sorted(map(BrokerId, self.isr))),
                        BrokerId(self.leader),
                        LeaderEpoch(self.epoch),
                        PartitionEpoch(self.epoch),
                    ),
                ),
            )
        }
        for number, (name, partitions) in enumerate((topics or {"t": 8}).items(), start=2):
            topic_id = (topic_ids or {}).get(name) or UUID(int=number)
            epoch = LeaderEpoch(self.first_leader_epoch)
            first = PartitionImage(
                topic_id, 0, replicas, replicas, replicas[0], epoch, PartitionEpoch(0), first_leader_epoch=epoch
            )
            made[name] = TopicImage(
                name, topic_id, tuple(replace(first, partition=index) for index in range(partitions))
            )
        empty = MetadataImage.empty()
        return MetadataImage(
            end_offset=MetadataOffset(self.epoch + 1),
            cluster_id="c",
            controller_id=None,
            controller_epoch=empty.controller_epoch,
            brokers={},
            topics=made,
            topic_names={topic.topic_id: topic.name for topic in made.values()},
            configs={},
            next_producer_id=empty.next_producer_id,
            partition_count=sum(len(topic.partitions) for topic in made.values()),
            metadata_version=METADATA_VERSION,
        )

    # --- what the controllers do ---

    def elect(self, broker: int) -> None:
        """Elects a leader in a new epoch; no broker knows of it yet."""
        assert broker in self.isr
        self.leader = broker
        self.epoch += 1

    def tell(self, broker: int) -> None:
        """The broker learns of the current leader: it resigns, follows, or takes over."""
        replica = self.replicas[broker]
        if replica.epoch == self.epoch:
            return
        replica.epoch = self.epoch
        replica.leads_in = None
        waiting, replica.waiting = replica.waiting, []
        for _, future in waiting:
            if not future.done():
                future.set_result(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if broker == self.leader:
            replica.leads_in = self.epoch
            self.advance()

    # --- replication ---

    def fetch(self, broker: int) -> None:
        """A follower that knows the leader truncates what the leader does not have, and copies one more batch."""
        replica, leader = self.replicas[broker], self.replicas[self.leader]
        if broker == self.leader or replica.epoch != self.epoch or leader.leads_in != self.epoch:
            return
        same = _common(replica, leader)
        assert same >= replica.high_watermark or broker not in self.isr, "a committed batch was truncated"
        del replica.batches[same:]
        replica.batches.extend(leader.batches[same : same + 1])
        replica.high_watermark = min(leader.high_watermark, len(replica.batches))
        self.advance()

    def advance(self) -> None:
        """The leader's high watermark moves as far as the in-sync replicas that are known to follow this leader."""
        leader = self.replicas[self.leader]
        if leader.leads_in != self.epoch or len(self.isr) < self.min_isr:
            return
        ends = []
        for broker in self.isr:
            replica = self.replicas[broker]
            same = len(leader.batches) if replica is leader else _common(replica, leader)
            ends.append(same if replica.epoch == self.epoch else min(same, leader.high_watermark))
        leader.high_watermark = max(leader.high_watermark, min(ends))
        waiting, leader.waiting = leader.waiting, []
        for end, future in waiting:
            if end > leader.high_watermark:
                leader.waiting.append((end, future))
            elif not future.done():
                future.set_result(ErrorCode.NONE)

    def time_out(self, broker: int) -> None:
        """Appends that wait for replicas at this broker time out: their outcome is unknown."""
        replica = self.replicas[broker]
        waiting, replica.waiting = replica.waiting, []
        for _, future in waiting:
            if not future.done():
                future.set_result(ErrorCode.REQUEST_TIMED_OUT)

    def replicate(self) -> None:
        """Every broker learns of the leader, and copies everything."""
        for broker in self.replicas:
            self.tell(broker)
        for broker in self.replicas:
            for _ in range(len(self.replicas[self.leader].batches) + 1):
                self.fetch(broker)
        self.advance()

    # --- where coordinators get their logs (StateLogs) ---

    def logs(self, broker: int) -> FakeStateLogs:
        return FakeStateLogs(self, broker)


async def _consent(transaction: ProducerTransaction, producer_id: ProducerId, epoch: ProducerEpoch) -> ErrorCode:
    return ErrorCode.NONE


def _common(replica: Replica, leader: Replica) -> int:
    """How many batches the two logs have in common. What the replica knows to be committed must be the same."""
    same = min(replica.high_watermark, len(leader.batches))
    shorter = min(len(replica.batches), len(leader.batches))
    while same < shorter and replica.batches[same] is leader.batches[same]:
        same += 1
    return same


class FakeStateLogs:
    def __init__(self, replicated: ReplicatedStateLog, broker: int) -> None:
        self._replicated = replicated
        self._broker = broker

    def open(self, topic_partition: TopicPartition, topic_id: TopicId, leader_epoch: LeaderEpoch) -> FakeStateLog:
        return FakeStateLog(self._replicated, self._broker, leader_epoch)

    def close(self) -> None:
        pass


class FakeStateLog:
    """A `StateLog` over the model."""

    def __init__(self, replicated: ReplicatedStateLog, broker: int, leader_epoch: LeaderEpoch) -> None:
        self._replicated = replicated
        self._replica = replicated.replicas[broker]
        self._epoch = leader_epoch
        self._joined: dict[ProducerId, ProducerEpoch] = {}  # may write their first batch

    def __str__(self) -> str:
        return f"{self._replicated.topic}-0"

    @property
    def partition(self) -> int:
        return 0

    @property
    def leader_epoch(self) -> LeaderEpoch:
        return self._epoch

    @property
    def max_batch_bytes(self) -> int:
        return self._replicated.max_batch_bytes

    def leads(self) -> bool:
        return self._replica.leads_in == self._epoch

    def high_watermark(self) -> Offset:
        return Offset(self._replica.high_watermark if self.leads() else 0)

    def log_end_offset(self) -> Offset:
        if not self.leads():
            raise NotCoordinatingError
        return Offset(len(self._replica.batches))

    def append(
        self, records: Sequence[StateRecord], timeout_ms: int, producer: Producer | None = None
    ) -> Appended | ErrorCode:
        model = self._replicated
        if not self.leads():
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if model.append_errors:
            return model.append_errors.pop(0)
        if batch_size_bytes(records) > model.max_batch_bytes:
            return ErrorCode.MESSAGE_TOO_LARGE
        if producer is not None:
            assert producer.is_transactional
            error = self._check_transaction(producer)
            if error is not ErrorCode.NONE:
                return error
        return self._add(Batch(self._epoch, tuple(records), model.wall_ms(), producer), timeout_ms)

    def _add(self, batch: Batch, timeout_ms: int) -> Appended:
        model = self._replicated
        self._replica.batches.append(batch)
        model.batches_appended += 1
        end_offset = len(self._replica.batches)
        outcome: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        self._replica.waiting.append((end_offset, outcome))
        if model.auto:
            model.replicate()
        if not outcome.done():
            asyncio.get_running_loop().call_later(timeout_ms / 1000, _give_up, outcome)
        return Appended(Offset(end_offset), outcome)

    def _producer(self, producer_id: ProducerId) -> tuple[int, bool]:
        """The last epoch of a producer, and whether it has a transaction open."""
        for batch in reversed(self._replica.batches):
            if batch.marker is not None and batch.marker.producer_id == producer_id:
                return batch.marker.producer_epoch, False
            if batch.producer is not None and batch.producer.producer_id == producer_id:
                return batch.producer.producer_epoch, True
        return -1, False

    def _check_transaction(self, producer: Producer) -> ErrorCode:
        epoch, is_open = self._producer(producer.producer_id)
        if producer.producer_epoch < epoch:
            return ErrorCode.INVALID_PRODUCER_EPOCH
        joined = self._joined.pop(producer.producer_id, None)
        is_known = (is_open and producer.producer_epoch == epoch) or joined == producer.producer_epoch
        return ErrorCode.NONE if is_known else ErrorCode.INVALID_TXN_STATE

    async def join_transaction(
        self, transaction: ProducerTransaction, producer_id: ProducerId, producer_epoch: ProducerEpoch
    ) -> ErrorCode:
        if not self.leads():
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        epoch, is_open = self._producer(producer_id)
        if producer_epoch < epoch:
            return ErrorCode.INVALID_PRODUCER_EPOCH
        if is_open and producer_epoch == epoch:
            return ErrorCode.NONE
        self._joined[producer_id] = producer_epoch
        error = await self._replicated.verifier(transaction, producer_id, producer_epoch)
        if error is not ErrorCode.NONE:
            self._joined.pop(producer_id, None)
        return error

    def append_marker(
        self, marker: TransactionMarker, transaction_version: int, timeout_ms: int
    ) -> Appended | ErrorCode:
        model = self._replicated
        if not self.leads():
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if model.append_errors:
            return model.append_errors.pop(0)
        epoch, is_open = self._producer(marker.producer_id)
        if marker.producer_epoch < epoch or (transaction_version >= 2 and is_open and marker.producer_epoch == epoch):
            return ErrorCode.INVALID_PRODUCER_EPOCH
        self._joined.pop(marker.producer_id, None)
        if transaction_version >= 2 and marker.producer_epoch == epoch:
            end_offset = self.log_end_offset()
            outcome = asyncio.ensure_future(self.committed(end_offset, timeout_ms))
            return Appended(end_offset, outcome, is_repeated=True)
        return self._add(Batch(self._epoch, (), model.wall_ms(), marker=marker), timeout_ms)

    async def flush(self) -> ErrorCode:
        return ErrorCode.NONE if self.leads() else ErrorCode.NOT_LEADER_OR_FOLLOWER

    async def still_leads(self) -> bool:
        return self.leads() and all(replica.epoch <= self._epoch for replica in self._replicated.replicas.values())

    async def committed(self, end_offset: Offset, timeout_ms: int) -> ErrorCode:
        if not self.leads():
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if self._replica.high_watermark >= end_offset:
            return ErrorCode.NONE
        future: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        self._replica.waiting.append((end_offset, future))
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                return await future
        except TimeoutError:
            return ErrorCode.REQUEST_TIMED_OUT

    async def read(self, slice_bytes: int) -> AsyncGenerator[list[LogRecord] | TransactionMarker]:
        position = 0
        while True:
            if not self.leads():
                raise NotCoordinatingError
            if position >= len(self._replica.batches):
                return
            batch = self._replica.batches[position]
            if batch.marker is None:
                yield [_log_record(batch, Offset(position), record) for record in batch.records]
            elif not batch.marker_is_gone:
                yield batch.marker
            position += 1
            await asyncio.sleep(0)


def _log_record(batch: Batch, offset: Offset, record: StateRecord) -> LogRecord:
    if batch.producer is None:
        return LogRecord(offset, record.key, record.value, written_ms=batch.written_ms, account=record.account)
    producer_id, producer_epoch = batch.producer.producer_id, batch.producer.producer_epoch
    return TransactionalRecord(
        offset,
        record.key,
        record.value,
        producer_id,
        producer_epoch,
        written_ms=batch.written_ms,
        account=record.account,
    )


def _give_up(outcome: asyncio.Future[ErrorCode]) -> None:
    if not outcome.done():
        outcome.set_result(ErrorCode.REQUEST_TIMED_OUT)
