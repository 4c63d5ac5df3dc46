"""Passes the time to the leaders whose state depends on it. An idle cluster has none."""

from functools import partial

from ...node.process.time_slice import one_by_one
from ...proto.identifiers import BrokerId
from ..detection.peer_links import PeerLinks
from .leader_replica import LeaderReplica
from .partitions import Partitions
from .rules.leader import NO_BROKEN_LINKS, BrokenLinks


class LeaderTicks:
    """One per broker."""

    def __init__(self, partitions: Partitions, peer_links: PeerLinks) -> None:
        self._partitions = partitions
        self._peer_links = peer_links
        self._unsettled: dict[LeaderReplica, None] = {}

    def unsettled(self, leader: LeaderReplica) -> None:
        """Ticks this leader until its state is settled."""
        self._unsettled[leader] = None
        leader.ticks_began()

    async def tick(self, now_ms: int) -> None:
        """Ticks the leaders, and asks for probes of the followers that they are waiting for."""
        if not self._unsettled:
            return
        broken = (
            self._peer_links.broken_links() if self._partitions.config.drops_unreachable_followers else NO_BROKEN_LINKS
        )
        overdue: set[BrokerId] = set()
        await one_by_one(partial(self._tick_leader, now_ms, broken, overdue), tuple(self._unsettled))
        for broker_id in sorted(overdue):
            self._peer_links.suspect(broker_id)

    def _tick_leader(self, now_ms: int, broken: BrokenLinks, overdue: set[BrokerId], leader: LeaderReplica) -> None:
        partition = self._partitions.by_key.get(leader.key)
        if partition is None or partition.leader is not leader or leader.state.settled:
            del self._unsettled[leader]
            leader.ticks_ended()
        elif partition.failure is None:  # a suspended leader would think that its followers lag
            leader.ticked(now_ms, broken)
            overdue.update(leader.state.overdue_followers(now_ms))
