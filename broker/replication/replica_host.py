"""The broker as its replicas see it: the work that goes beyond one log, such as commands to the controllers."""

from collections.abc import Mapping
from typing import Final

from ...proto.errors import KafkaStorageError
from ...proto.identifiers import BrokerId
from .conflicts import Conflicts
from .following import Following
from .leader_replica import LeaderReplica
from .leader_ticks import LeaderTicks
from .partition import Partition
from .partitions import Partitions
from .repair.log_reads import LogReads
from .replica_failures import ReplicaFailures
from .rules.isr import IsrProposal
from .streams.command_sender import CommandSender
from .streams.isr_sender import IsrChange


class ReplicaHost:
    """The `PartitionHost` of all replicas, which describes its methods."""

    def __init__(
        self,
        partitions: Partitions,
        *,
        ticks: LeaderTicks,
        following: Following,
        failures: ReplicaFailures,
        conflicts: Conflicts,
        log_reads: LogReads,
        isr_sender: CommandSender[IsrChange],
    ) -> None:
        self._partitions = partitions
        self.broker_id: Final = partitions.broker_id
        self.clock: Final = partitions.clock
        self.problems: Final = partitions.problems
        self.active_brokers: Final = partitions.active_brokers
        self.replica_lag_time_max_ms: Final = partitions.config.replica_lag_time_max_ms
        self.validates_records: Final = partitions.config.validates_records
        self.timeout_factor: Final = partitions.config.timeout_factor
        self.ticks: Final = ticks
        self.following: Final = following
        self.failures: Final = failures
        self.conflicts: Final = conflicts
        self.log_reads: Final = log_reads
        self.isr_sender: Final = isr_sender

    @property
    def workers(self) -> Mapping[BrokerId, BrokerId]:
        return self._partitions.workers

    def send_alter_partition(self, leader: LeaderReplica, proposal: IsrProposal) -> None:
        self.isr_sender.want(IsrChange(leader, proposal))

    def unsettled(self, leader: LeaderReplica) -> None:
        self.ticks.unsettled(leader)

    def replica_failed(self, partition: Partition, error: KafkaStorageError) -> None:
        self.failures.replica_failed(partition, error)

    def fetch_again(self, partition: Partition) -> None:
        self.following.fetch_again(partition)

    def checkpoint_first(self, partition: Partition) -> None:
        self.following.checkpoint_first(partition)
