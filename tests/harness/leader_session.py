"""The leader's end of a replication stream, without a network or an event loop. The test plays the follower."""

from dataclasses import dataclass, field
from uuid import UUID

from harness.fake_file_system import FakeFileSystem
from harness.record_batches import record_batch
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.recovery.loader import LogPlace
from klamm.broker.log.recovery.open_log import create_log
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.problems import ReplicaProblems
from klamm.broker.replication.streams.follower_session import CREDIT_BYTES
from klamm.broker.replication.streams.in_flight import LIMIT_BYTES_MIN
from klamm.broker.replication.streams.leader_session import LeaderSession
from klamm.cluster.image import PartitionImage
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.identifiers import (
    BrokerEpoch,
    BrokerId,
    LeaderEpoch,
    Offset,
    PartitionEpoch,
    TopicIdPartition,
    TopicPartition,
)
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaFetchResponse, ReplicaPartitionData, ReplicaPosition

TOPIC_ID = UUID(int=3)


class Clock:
    now_ms = 1_000

    def monotonic_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms


@dataclass
class Host:
    """Broker 1, with brokers 2 and 3 alive; it records the calls that it gets."""

    broker_id: BrokerId = field(default_factory=lambda: BrokerId(1))
    clock: Clock = field(default_factory=Clock)
    replica_lag_time_max_ms: int = 10_000
    validates_records: bool = True
    timeout_factor: float = 1.0
    active_brokers: dict[BrokerId, BrokerEpoch] = field(
        default_factory=lambda: {BrokerId(number): BrokerEpoch(number) for number in (1, 2, 3)}
    )
    problems: ReplicaProblems = field(default_factory=lambda: ReplicaProblems(1, Clock()))
    asked: list[str] = field(default_factory=list)

    def send_alter_partition(self, leader: LeaderReplica, proposal: object) -> None:
        self.asked.append("alter")

    def unsettled(self, leader: LeaderReplica) -> None: ...

    def replica_failed(self, partition: Partition, error: Exception) -> None:
        self.asked.append("failed")

    def checkpoint_first(self, partition: Partition) -> None: ...


class SessionFixture:
    """Partitions that broker 1 leads in epoch 5, and a stream from broker 2."""

    def __init__(self, partitions: int = 1) -> None:
        self.host = Host()
        self.disk = FakeFileSystem()
        self.partitions = {}
        for number in range(partitions):
            partition = self.make(number)
            self.partitions[partition.key] = partition
        self.woken = 0
        self.later: list[int] = []  # delays
        self.session = LeaderSession(
            BrokerId(2),
            BrokerEpoch(2),
            partitions=self.partitions,
            clock=self.host.clock,
            wake=self._wake,
            wake_later=self._wake_later,
        )

    def make(self, number: int, epoch: int = 5) -> Partition:
        place = LogPlace(TopicPartition("t", number), TOPIC_ID, f"/t-{number}")
        pool = DescriptorPool(100)
        log = create_log(self.disk, pool, place, LogConfig(), 0)
        partition = Partition(
            self.host,
            topic="t",
            topic_id_partition=TopicIdPartition(TOPIC_ID, number),
            log=log,
            high_watermark=Offset(0),
            config=TopicConfig.resolve(),
        )
        self.lead(partition, epoch)
        return partition

    def lead(self, partition: Partition, epoch: int) -> None:
        replicas = tuple(BrokerId(number) for number in (1, 2, 3))
        image = PartitionImage(
            topic_id=TOPIC_ID,
            partition=partition.topic_id_partition.partition,
            replicas=replicas,
            isr=replicas,
            leader=BrokerId(1),
            leader_epoch=LeaderEpoch(epoch),
            partition_epoch=PartitionEpoch(epoch),
        )
        partition.lead(image, self.host.clock.now_ms)

    def _wake(self) -> None:
        self.woken += 1

    def _wake_later(self, delay_ms: int) -> None:
        self.later.append(delay_ms)

    def append(self, number: int = 0, size: int = 10) -> None:
        partition = self.partitions[TOPIC_ID.bytes, number]
        assert partition.leader is not None
        batch = bytes(record_batch([b"x" * size], timestamps=self.host.clock.now_ms))
        partition.leader.append(batch, partition.config, self.host.clock.now_ms, self.host.clock.now_ms)

    def arm(self, *positions: ReplicaPosition, credit: int = CREDIT_BYTES) -> None:
        self.session.receive(ReplicaFetchRequest(broker_id=2, broker_epoch=2, positions=positions, credit_bytes=credit))

    def prove_link_fast(self) -> None:
        """Exchanges one message in no time, so that the session lifts its initial limit on the bytes in flight."""
        number = len(self.partitions)
        partition = self.make(number)
        self.partitions[partition.key] = partition
        self.append(number, size=LIMIT_BYTES_MIN)
        self.arm(at(0, number), credit=1)
        [data] = self.responses()
        withdrawal = ReplicaPosition(topic_id=TOPIC_ID.bytes, partition=number, remove=True)
        self.arm(withdrawal, credit=len(data.records))
        del self.partitions[partition.key]

    def responses(self) -> list[ReplicaPartitionData]:
        response = self.session.next_response()
        return [] if response is None else list(ReplicaFetchResponse.FromString(response).partitions)


def at(
    offset: int, number: int = 0, *, epoch: int = 5, last_epoch: int = -1, high_watermark: int = 0, confirmed: int = 0
) -> ReplicaPosition:
    """Returns the position that a follower reports for the partition with this number."""
    return ReplicaPosition(
        topic_id=TOPIC_ID.bytes,
        partition=number,
        current_leader_epoch=epoch,
        fetch_offset=offset,
        last_fetched_epoch=last_epoch,
        high_watermark=high_watermark,
        confirmed_round=confirmed,
    )
