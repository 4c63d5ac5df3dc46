"""Tracks which brokers reach each other, and decides when a leader must hand over to a follower (rule 38).

Each broker's heartbeats name the brokers to which its links are broken, and the other replicas that it can still reach.
"""

from collections.abc import Iterable

from ...cluster.partition import PartitionImage
from ...proto.identifiers import BrokerId
from ..decisions.election import LiveBrokers


class Reachability:
    """The brokers' latest reports. Nothing is known of a pair that neither of them has probed."""

    def __init__(self) -> None:
        self._probes: dict[BrokerId, tuple[frozenset[int], frozenset[int]]] = {}  # reachable, unreachable
        self.unreachable: frozenset[int] = frozenset()
        """The brokers that some other one cannot reach."""

    def reported(self, broker_id: BrokerId, reachable: Iterable[int], unreachable: Iterable[int]) -> bool:
        """Takes the results of a broker's probes. Returns True if they differ from its last ones."""
        probes = (frozenset(reachable), frozenset(unreachable))
        if probes == self._probes.get(broker_id, (frozenset(), frozenset())):
            return False
        self._probes[broker_id] = probes
        self.unreachable = frozenset().union(*(failed for _, failed in self._probes.values()))
        return True

    def unable_to_reach(self, broker_id: int, among: Iterable[BrokerId]) -> list[BrokerId]:
        """Returns the brokers that cannot reach this one."""
        return [prober for prober in among if prober in self._probes and broker_id in self._probes[prober][1]]

    def successors(
        self, partition: PartitionImage, leader: BrokerId, live: LiveBrokers, min_insync_replicas: int
    ) -> list[BrokerId]:
        """Returns the replicas that should lead in place of `leader`; empty if it should stay.

        They have every committed record, and more replicas reach them than reach the leader, enough to commit. So the
        leadership never goes back and forth while the network stays as it is.
        """
        followers = [replica for replica in partition.replicas if replica != leader and replica in live.active]
        blocked = self.unable_to_reach(leader, followers)
        with_leader = live.node_count([leader, *(replica for replica in followers if replica not in blocked)])
        if with_leader >= max(min_insync_replicas, 2):
            return []
        return [
            replica
            for replica in blocked
            if (replica in partition.isr or replica in partition.eligible_leader_replicas)
            and live.node_count([replica, *(prober for prober in blocked if replica in self._probes[prober][0])])
            >= max(min_insync_replicas, 2)
        ]
