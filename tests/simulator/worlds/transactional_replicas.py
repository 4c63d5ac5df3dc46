"""Replicas whose producers write in transactions. A stand-in for the coordinator answers as it is told.

The world with the real coordinator is `transactions.py`. Here a test decides when an answer comes.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from harness.record_batches import record_batch
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import (
    Fetch,
    FetchOutcome,
    PartitionFetch,
    PartitionProduce,
    ProduceOutcome,
)
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.replication.transactions.verification import ProducerTransaction, VerificationRequest
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.replicas import ReplicaWorld, SimulatedBroker

TOPIC = "t"
V1 = ProducerTransaction("id", adds_partitions=False, knows_abortable=False)
V2 = ProducerTransaction("id")


class ObedientCoordinator:
    """Implements `TransactionVerifier`. `held` has the producers whose questions wait for `let_go`."""

    def __init__(self) -> None:
        self.questions: list[VerificationRequest] = []
        self.errors: dict[TopicPartition, ErrorCode] = {}
        self.held: set[int] = set()
        self._let_go = asyncio.Event()

    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        self.questions.append(question)
        while question.producer_id in self.held:
            await self._let_go.wait()
        return [self.errors.get(partition, ErrorCode.NONE) for partition in question.partitions]

    def let_go(self, producer_id: int) -> None:
        """Answers the questions of this producer."""
        self.held.discard(producer_id)
        let_go, self._let_go = self._let_go, asyncio.Event()
        let_go.set()


class TransactionalBroker(SimulatedBroker):
    """Its replica manager asks the world's coordinator."""

    cluster: TransactionalReplicas

    def new_manager(self, log_manager: LogManager, **more: Any) -> ReplicaManager:
        return super().new_manager(log_manager, verifier=self.cluster.coordinator, **more)


class TransactionalReplicas(ReplicaWorld):
    """Partition 0 of the topic "t" is meant where a method takes no partition."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        self.coordinator = ObedientCoordinator()
        super().__init__(*arguments, **named)

    def new_broker(self, broker_id: BrokerId) -> SimulatedBroker:
        return TransactionalBroker(self, broker_id)

    @property
    def wall_ms(self) -> int:
        """The time in records. Markers have it too, and a segment holds no more than a week."""
        return self.brokers[BrokerId(1)].clock.wall_ms()

    async def create(self, *, partitions: int = 1, replicas: tuple[int, ...] = (1, 2, 3), **configs: str) -> None:
        """Creates the topic, and waits until it is led and copied."""
        self.create_topic(TOPIC, [list(replicas)] * partitions, **configs)
        names = [(number, partition) for number in replicas for partition in range(partitions)]
        await self.until(lambda: all(self.found(*name) for name in names) and self.leads(replicas[0]))

    def manager(self, number: int) -> ReplicaManager:
        found = self.brokers[BrokerId(number)].manager
        assert found is not None
        return found

    def found(self, number: int, partition: int = 0) -> Partition | None:
        """A broker's replica, if it has one."""
        manager = self.brokers[BrokerId(number)].manager
        return None if manager is None else manager.partitions.get(TOPIC, partition)

    def replica(self, number: int, partition: int = 0) -> Partition:
        found = self.found(number, partition)
        assert found is not None
        return found

    def leads(self, number: int) -> bool:
        found = self.found(number)
        return found is not None and found.leader is not None and found.failure is None

    def batch(self, sequence: int, *values: bytes, producer: int = 7, epoch: int = 0, **fields: Any) -> bytes:
        """A batch of a transaction, unless it says otherwise."""
        fields = {"transactional": True, "timestamps": self.wall_ms, **fields}
        records = values or (b"value",)
        return bytes(
            record_batch(records, producer_id=producer, producer_epoch=epoch, base_sequence=sequence, **fields)
        )

    async def produce(
        self,
        number: int,
        *batches: bytes,
        transaction: ProducerTransaction | None = V2,
        acks: int = -1,
        timeout_ms: int = 60_000,
    ) -> list[ProduceOutcome]:
        """Sends one request to a broker: the first batch goes to partition 0, the next one to partition 1."""
        requests = [PartitionProduce(TOPIC, None, partition, None, batch) for partition, batch in enumerate(batches)]
        return await self.manager(number).appender.produce(requests, acks, timeout_ms, transaction)

    async def send(self, number: int, sequence: int, *values: bytes, **fields: Any) -> ProduceOutcome:
        """Sends one batch of a transaction in version 2, or in the `transaction` given."""
        transaction = fields.pop("transaction", V2)
        [outcome] = await self.produce(number, self.batch(sequence, *values, **fields), transaction=transaction)
        return outcome

    def mark(
        self,
        number: int,
        *,
        commits: bool = True,
        producer: int = 7,
        epoch: int = 1,
        coordinator_epoch: int = 0,
        decision: int = 0,
        version: int = 2,
        timeout_ms: int = 60_000,
        leader_epoch: LeaderEpoch | None = None,
    ) -> asyncio.Future[ErrorCode]:
        """Sends the marker that ends a producer's transaction. In version 2 its epoch is the next one."""
        marker = TransactionMarker(
            ProducerId(producer), ProducerEpoch(epoch), LeaderEpoch(coordinator_epoch), commits, decision
        )
        appender = self.manager(number).appender
        return appender.append_marker(TopicPartition(TOPIC, 0), None, marker, version, timeout_ms, leader_epoch)

    async def fetch(
        self, number: int, offset: int, *, read_committed: bool = True, wait_ms: int = 0, min_bytes: int = 1
    ) -> FetchOutcome:
        """Reads from a leader or a follower, as the Kafka listener does."""
        reader = self.manager(number).reader
        request = PartitionFetch(TOPIC, None, 0, None, Offset(offset), 1 << 20)
        fetch = Fetch([request], wait_ms, min_bytes, 1 << 20, read_committed, from_any_replica=True)
        outcomes = reader.read(fetch)
        more_records = reader.wait_for_records(fetch, outcomes)
        if more_records is not None:
            await more_records
            outcomes = reader.read(fetch)
        return outcomes[0]
