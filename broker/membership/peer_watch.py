"""Probes the other brokers when this one cannot connect to a leader that the controllers consider alive.

Heartbeats carry the results. If the followers of a partition reach each other and not their leader, the active
controller lets one of them lead (rule 38). The probes go on until the broker answers again, so that it gets no
leadership back before that.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from ...cluster.image import Endpoint, MetadataImage
from ...proto.controller_pb2 import BrokerHeartbeat
from ...proto.identifiers import BrokerId

logger = logging.getLogger(__name__)

LOOK_S: Final = 1.0
LOOKS_BEFORE_PROBING: Final = 3
"""By then a leader that has died is fenced, and a stream that broke is open again."""


class PeerWatch:
    """Lives on the broker's event loop. `run` it as a task."""

    def __init__(
        self,
        broker_id: BrokerId,
        image: Callable[[], MetadataImage],
        unconnected_leaders: Callable[[], Iterable[BrokerId]],
        probe: Callable[[Endpoint], Awaitable[object | None]],
    ) -> None:
        """Creates the watch. `probe` returns None if the broker at an address does not answer."""
        self._broker_id = broker_id
        self._image = image
        self._unconnected_leaders = unconnected_leaders
        self._probe = probe
        self._answered: dict[BrokerId, bool] = {}

    def fill(self, heartbeat: BrokerHeartbeat) -> None:
        """Adds the results of the latest probes to a heartbeat."""
        for broker_id, has_answered in self._answered.items():
            (heartbeat.reachable_brokers if has_answered else heartbeat.unreachable_brokers).append(broker_id)

    async def run(self) -> None:
        """Looks again and again, until it is cancelled."""
        looks: dict[BrokerId, int] = {}  # how often in a row there was no stream
        while True:
            await asyncio.sleep(LOOK_S)
            image = self._image()
            looks = {
                broker_id: looks.get(broker_id, 0) + 1
                for broker_id in self._unconnected_leaders()
                if image.is_active(broker_id)
            }
            suspects = {broker_id for broker_id, count in looks.items() if count >= LOOKS_BEFORE_PROBING}
            suspects.update(broker_id for broker_id in self._unreachable() if image.is_active(broker_id))
            before = self._unreachable()
            self._answered = await self._probe_all(image, suspects) if suspects else {}
            if self._unreachable() != before:
                logger.warning("brokers_unreachable broker=%d others=%s", self._broker_id, self._unreachable())

    def _unreachable(self) -> list[BrokerId]:
        return [broker_id for broker_id, has_answered in self._answered.items() if not has_answered]

    async def _probe_all(self, image: MetadataImage, suspects: set[BrokerId]) -> dict[BrokerId, bool]:
        """Probes the suspects, and the brokers that share a partition with this one and with one of them."""
        peers = set(suspects)
        for _, partition in image.partitions():
            if self._broker_id in partition.replicas and not suspects.isdisjoint(partition.replicas):
                peers.update(partition.replicas)
        endpoints = {
            peer: endpoint
            for peer in sorted(peers - {self._broker_id})
            if image.is_active(peer) and (endpoint := image.brokers[peer].endpoint_for_brokers) is not None
        }
        responses = await asyncio.gather(*map(self._probe, endpoints.values()))
        return {peer: response is not None for peer, response in zip(endpoints, responses, strict=True)}
