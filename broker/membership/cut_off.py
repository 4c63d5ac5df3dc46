"""Finds out whether this broker is cut off from the cluster, or all controllers are down.

Either way, it hears no active controller. But if it is cut off, others lead its partitions by now, and no client should
be sent here. If the controllers are down, no leader can be replaced, so each broker must go on. The other brokers know
which of the two it is:

    one of them hears an active controller   this broker is cut off from the controllers
    fewer than half of them answer           it is cut off from everybody, or too few are left to acknowledge much
    otherwise                                the controllers are down, or elect one of them

CockroachDB's readiness has the second rule, too. A broker that is the only one stays ready.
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

logger = logging.getLogger(__name__)

SILENT_S_MAX: Final = 10.0
"""Longer than an election of the active controller."""
LOOK_S: Final = 2.0
RESPONSE_S_MAX: Final = 2.0
ASKED_MAX: Final = 9
_NO_RESPONSE: Final = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)


class CutOffWatch:
    """Lives on the broker's event loop. `run` it as a task."""

    def __init__(
        self,
        broker_id: BrokerId,
        silent_s: Callable[[], float],
        image: Callable[[], MetadataImage],
        network: NodeNetwork,
    ) -> None:
        """`silent_s` tells for how long no active controller has answered this broker."""
        self._broker_id = broker_id
        self._silent_s = silent_s
        self._image = image
        self._network = network
        self.is_cut_off = False

    async def run(self) -> None:
        """Looks again and again, until it is cancelled."""
        while True:
            is_cut_off = self._silent_s() > SILENT_S_MAX and await self._ask_others()
            if is_cut_off != self.is_cut_off:
                logger.warning("broker_cut_off broker=%d now=%s", self._broker_id, is_cut_off)
            self.is_cut_off = is_cut_off
            await asyncio.sleep(LOOK_S)

    async def _ask_others(self) -> bool:
        others = [
            broker.endpoint_for_brokers
            for broker_id, broker in self._image().brokers.items()
            if broker_id != self._broker_id and broker.active and broker.endpoint_for_brokers is not None
        ]
        asked = random.sample(others, min(len(others), ASKED_MAX))
        responses = [
            each
            for each in await asyncio.gather(*(probe_broker(other, self._network) for other in asked))
            if each is not None
        ]
        return any(responses) or 2 * len(responses) < len(asked)


async def probe_broker(other: Endpoint, network: NodeNetwork) -> bool | None:
    """Whether another broker hears an active controller; None if it does not answer."""
    async with replica_channel(str(other), network) as channel:
        stub: Any = ReplicationStub(channel)  # the channel decides whether calls are awaited
        try:
            response = await stub.HighWatermarks(HighWatermarksRequest(), timeout=RESPONSE_S_MAX)
        except grpc.aio.AioRpcError as error:
            return None if error.code() in _NO_RESPONSE else False
    return bool(response.has_controller_contact)
