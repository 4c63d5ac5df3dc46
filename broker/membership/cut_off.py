"""Finds out whether this broker is cut off from the cluster, or all controllers are down.

Either way, it hears no active controller. But if it is cut off, others lead its partitions by now, and no client should
be sent here. If the controllers are down, no leader can be replaced, so each broker must go on. The other brokers know
which of the two it is:

    one of them hears an active controller   this broker is cut off from the controllers
    fewer than half of them answer           it is cut off from everybody, or too few are left to acknowledge much
    otherwise                                the controllers are down, or elect one of them

CockroachDB's readiness has the second rule, too. A broker that is the only one stays ready.

A broker that is cut off closes the connections of its clients and refuses new ones, so that they treat it like one that
is down. An error code would not be enough: they would ask the same broker for metadata, and be sent back to it.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from typing import Any, Final

import grpc
import grpc.aio

from ...cluster.image import Endpoint, MetadataImage
from ...proto.identifiers import BrokerId
from ...proto.replication_pb2 import HighWatermarksRequest
from ...proto.replication_pb2_grpc import ReplicationStub
from ...transport.channels import replica_channel
from ...transport.node_network import NodeNetwork
from ...transport.timeouts import GrowingTimeouts

logger = logging.getLogger(__name__)

SILENT_S_MAX: Final = 10.0
"""Longer than an election of the active controller. A longer session timeout takes its place."""
LOOK_S: Final = 2.0
RESPONSE_S_MAX: Final = 2.0
ASKED_MAX: Final = 9
CUT_OFF: Final = "this broker is cut off from the cluster"
_NO_RESPONSE: Final = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)


class CutOffWatch:
    """Lives on the broker's event loop. `run` it as a task."""

    def __init__(
        self,
        broker_id: BrokerId,
        silent_s: Callable[[], float],
        image: Callable[[], MetadataImage],
        network: NodeNetwork,
        session_timeout_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        """`silent_s` tells for how long no active controller has answered this broker."""
        self._session_timeout_ms = session_timeout_ms
        self._broker_id = broker_id
        self._silent_s = silent_s
        self._image = image
        self._network = network
        self._was_cut_off = False  # at the last look

    def is_cut_off(self) -> bool:
        """True while clients must be refused. That ends with the first response of an active controller."""
        return self._was_cut_off and self._is_silent()

    def _is_silent(self) -> bool:
        return self._silent_s() > max(SILENT_S_MAX, self._session_timeout_ms() / 1000)

    async def run(self, on_change: Callable[[bool], None]) -> None:
        """Looks again and again, until it is cancelled. `on_change` is told whether the broker is cut off now."""
        seemed_cut_off = False
        while True:
            seems_cut_off = self._is_silent() and await self._ask_others() and self._is_silent()
            # It takes two looks, because controllers that come back are found by one broker after the other.
            is_cut_off, seemed_cut_off = seems_cut_off and seemed_cut_off, seems_cut_off
            if is_cut_off != self._was_cut_off:
                logger.warning("broker_cut_off broker=%d now=%s", self._broker_id, is_cut_off)
                self._was_cut_off = is_cut_off
                on_change(is_cut_off)
            await asyncio.sleep(LOOK_S)

    async def _ask_others(self) -> bool:
        others = [
            broker.endpoint_for_brokers
            for broker_id, broker in self._image().brokers.items()
            if broker_id != self._broker_id and broker.active and broker.endpoint_for_brokers is not None
        ]
        asked = random.sample(others, min(len(others), ASKED_MAX))
        timeout_s = self._network.setup_timeout_ms / 1000 + RESPONSE_S_MAX  # a slow broker must not count as absent
        probes = (probe_broker(other, self._network, timeout_s) for other in asked)
        responses = [each for each in await asyncio.gather(*probes) if each is not None]
        return any(responses) or 2 * len(responses) < len(asked)


async def probe_repeatedly(other: Endpoint, network: NodeNetwork, timeouts: GrowingTimeouts) -> bool | None:
    """Like `probe_broker`, with a timeout that is short at first."""
    with timeouts.attempt(other, 1000 * RESPONSE_S_MAX) as attempt:
        return await probe_broker(other, network, attempt.timeout_ms / 1000)


async def probe_broker(other: Endpoint, network: NodeNetwork, timeout_s: float) -> bool | None:
    """Whether another broker hears an active controller; None if it does not answer."""
    async with replica_channel(str(other), network) as channel:
        stub: Any = ReplicationStub(channel)  # the channel decides whether calls are awaited
        try:
            response = await stub.HighWatermarks(HighWatermarksRequest(), timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            return None if error.code() in _NO_RESPONSE else False
    return bool(response.has_controller_contact)
