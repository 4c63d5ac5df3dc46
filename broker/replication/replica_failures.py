"""Tells the controllers of replicas that have failed, and resumes those that have waited for disk space."""

from typing import Final

from ...proto.errors import KafkaStorageError
from ..log.errors import DiskFullError
from ..log.storage.disk_gauge import DiskGauge
from .conflicts import LOOK_AGAIN_MS
from .following import Following
from .leader_replica import LeaderReplica
from .partition import Partition
from .partitions import Partitions
from .streams.command_sender import CommandSender
from .streams.failed_replicas import FailingReplica

_OFFER_LEADERSHIPS_MS: Final = 10_000
"""How often a leader that cannot start because its disk is full offers the leadership to other brokers."""


class ReplicaFailures:
    """One per broker."""

    def __init__(self, partitions: Partitions, following: Following, sender: CommandSender[FailingReplica]) -> None:
        self._partitions = partitions
        self._broker_id = partitions.broker_id
        self._following = following
        self.sender: Final = sender
        self._leaders_waiting_for_space: dict[Partition, None] = {}  # they cannot start on a full disk
        self._offer_leaderships_ms = 0  # when to offer their leaderships to other brokers again
        self._ask_log_starts_ms = 0  # when followers that wait for space next ask for their leaders' log start offsets

    def tick(self, gauges: list[DiskGauge], now_ms: int) -> None:
        """Lets replicas go on whose disks have space again."""
        if self._leaders_waiting_for_space:
            self._begin_leaderships(now_ms)
        self._wake_those_without_space(gauges, now_ms)

    def replica_failed(self, partition: Partition, error: KafkaStorageError) -> None:
        """Asks the controllers to remove this replica from the ISR, and to end its leadership."""
        if isinstance(error, DiskFullError) and partition.leader is not None:
            if partition.failure is not None:
                self._leaders_waiting_for_space[partition] = None
            # If all disks are full, keep the leadership. Otherwise the brokers would pass it around forever.
            if not self._has_successor(partition.leader):
                partition.stop_offering_role()
                return
        self.sender.want(partition)

    def _has_successor(self, leader: LeaderReplica) -> bool:
        """Returns True if another replica in sync has space on its disk."""
        others = leader.state.isr.committed - {self._broker_id}
        return not others <= self._partitions.full_brokers()

    def _begin_leaderships(self, now_ms: int) -> None:
        """Starts the leaders that were waiting for disk space, if there is space now.

        The others offer their leadership again from time to time, because another replica may have gained space.
        """
        offers = now_ms >= self._offer_leaderships_ms
        if offers:
            self._offer_leaderships_ms = now_ms + _OFFER_LEADERSHIPS_MS
        for partition in tuple(self._leaders_waiting_for_space):
            failure = partition.failure
            if partition.closed or partition.leader is None or failure is None:
                del self._leaders_waiting_for_space[partition]
            elif not isinstance(failure, DiskFullError):  # the log has failed in another way since
                del self._leaders_waiting_for_space[partition]
                self.sender.want(partition)
            elif not partition.log.disk.is_exhausted and partition.resume():
                del self._leaders_waiting_for_space[partition]
            elif offers:
                self.replica_failed(partition, failure)

    def _wake_those_without_space(self, gauges: list[DiskGauge], now_ms: int) -> None:
        for gauge in gauges:
            if gauge.release_waiting():
                self._copy_again(gauge)
        if any(gauge.has_waiting for gauge in gauges) and now_ms >= self._ask_log_starts_ms:
            self._ask_log_starts_ms = now_ms + LOOK_AGAIN_MS
            for partition in self._partitions.by_key.values():
                if partition.epoch_state.waits_for_space:
                    self._following.fetch_again(partition)

    def _copy_again(self, disk: DiskGauge) -> None:
        """Makes the followers that waited for space on this disk fetch again. If it is still full, they wait again."""
        for partition in self._partitions.by_key.values():
            if partition.epoch_state.waits_for_space and partition.log.disk is disk:
                partition.stop_waiting_for_space()
