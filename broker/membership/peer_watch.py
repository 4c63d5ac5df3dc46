"""Probes the other brokers when this one cannot fetch from a leader that the controllers consider alive.

Heartbeats carry the results. If the followers of a partition reach each other and not their leader, the active
controller lets one of them lead (rule 38). The probes go on until the broker answers again, so that it gets no
leadership back before that. `suspects.py` decides when to probe.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import grpc
import grpc.aio

from ...cluster.image import Endpoint, MetadataImage
from ...proto.controller_pb2 import BrokerHeartbeat
from ...proto.identifiers import BrokerId
from ...proto.replication_pb2 import HighWatermarksRequest
from ...proto.replication_pb2_grpc import ReplicationStub
from ...transport.channels import PROBE_PING_AFTER_MS, large_probe_channel
from ...transport.node_network import NodeNetwork
from ...transport.timeouts import GrowingTimeouts
from .cut_off import RESPONSE_S_MAX, probe_broker
from .suspects import ProbeResult, Suspects

logger = logging.getLogger(__name__)

LOOK_S: Final = 1.0
LARGE_PROBE_BYTES: Final = 10_000
"""Enough to fill a packet even on a network with jumbo frames."""


class PeerWatch:
    """Lives on the broker's event loop. `run` it as a task."""

    def __init__(
        self,
        broker_id: BrokerId,
        image: Callable[[], MetadataImage],
        open_streams: Callable[[], Mapping[BrokerId, int | None]],
        probe: Callable[[Endpoint], Awaitable[ProbeResult]],
    ) -> None:
        """Creates the watch. `open_streams` returns the `streams` of `Suspects.look`."""
        self._broker_id = broker_id
        self._image = image
        self._open_streams = open_streams
        self._probe = probe
        self._suspects = Suspects()

    def fill(self, heartbeat: BrokerHeartbeat) -> None:
        """Adds the results of the latest probes to a heartbeat."""
        heartbeat.reachable_brokers.extend(self._suspects.reachable)
        heartbeat.unreachable_brokers.extend(self._suspects.unreachable)

    async def run(self) -> None:
        """Looks again and again, until it is cancelled."""
        while True:
            await asyncio.sleep(LOOK_S)
            image = self._image()
            before = self._suspects.unreachable
            suspects = self._suspects.look(self._open_streams(), set(filter(image.is_active, image.brokers)))
            self._suspects.probed(await self._probe_all(image, suspects) if suspects else {})
            if self._suspects.unreachable != before:
                logger.warning("brokers_unreachable broker=%d others=%s", self._broker_id, self._suspects.unreachable)

    async def _probe_all(self, image: MetadataImage, suspects: set[BrokerId]) -> dict[BrokerId, ProbeResult]:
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
        results = await asyncio.gather(*map(self._probe, endpoints.values()))
        return dict(zip(endpoints, results, strict=True))


async def probe_peer(other: Endpoint, network: NodeNetwork, timeouts: GrowingTimeouts) -> ProbeResult:
    """Probes a broker with a small message, whose timeout is short at first, and then with a large one."""
    with timeouts.attempt(other, 1000 * RESPONSE_S_MAX) as attempt:
        response = await probe_broker(other, network, attempt.timeout_ms / 1000)
    if response is None:
        return ProbeResult.SILENT
    if await _loses_large_messages(other, network):
        return ProbeResult.LOSES_LARGE_MESSAGES
    return ProbeResult.ANSWERED


async def _loses_large_messages(other: Endpoint, network: NodeNetwork) -> bool:
    """Returns True if a large request or its large response breaks the connection.

    A timeout could not tell a path that loses the message from a narrow one. The connection's pings can: they end it
    only if no bytes arrive at all. So the call's own timeout is longer than theirs, and does not count as a failure.
    """
    timeout_s = (PROBE_PING_AFTER_MS + 2 * network.setup_timeout_ms) / 1000
    async with large_probe_channel(str(other), network) as channel:
        stub: Any = ReplicationStub(channel)  # the channel decides whether calls are awaited
        try:
            await stub.HighWatermarks(HighWatermarksRequest(padding=bytes(LARGE_PROBE_BYTES)), timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            return error.code() is grpc.StatusCode.UNAVAILABLE
    return False
