"""Finds out whether this broker is cut off from the cluster, or all controllers are down.

Either way, it hears no active controller. But if it is cut off, others lead its partitions by now, and no client should
be sent here. If the controllers are down, no leader can be replaced, so each broker must go on. The other brokers know
which of the two it is:

    one of them hears an active controller   this broker is cut off from the controllers
    fewer than half of them answer           it is alone: cut off from everybody, or their machines are down
    otherwise                                the controllers are down, or elect one of them

CockroachDB's readiness has the second rule, too. A broker that is the only one stays ready. A machine that refuses the
connection has answered: its broker is dead, and leads nothing.

A broker that is cut off closes the connections of its clients and refuses new ones, so that they treat it like one that
is down. An error code would not be enough: they would ask the same broker for metadata, and be sent back to it.

A broker that is alone cannot tell whether it is the last one, with the last copy of its records. So it serves clients
again after `ALONE_S`. By then, those that reach other brokers have left.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Any, Final

import grpc
import grpc.aio

from ...cluster.crash_probe import refuses_connections
from ...cluster.image import Endpoint, MetadataImage
from ...proto.identifiers import BrokerId
from ...proto.replication_pb2 import HighWatermarksRequest
from ...proto.replication_pb2_grpc import ReplicationStub
from ...transport.channels import replica_channel
from ...transport.node_network import NodeNetwork

logger = logging.getLogger(__name__)

SILENT_S_MAX: Final = 10.0
"""Longer than an election of the active controller. A longer session timeout takes its place."""
LOOK_S: Final = 2.0
ALONE_S: Final = 300.0
RESPONSE_S_MAX: Final = 2.0
ASKED_MAX: Final = 9
CUT_OFF: Final = "this broker is cut off from the cluster"
_NO_RESPONSE: Final = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)


class Contact(Enum):
    """What the responses of the other brokers show."""

    IN_TOUCH = auto()
    ALONE = auto()
    LEFT_OUT = auto()  # the cluster goes on without this broker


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
        """Creates the watch. `silent_s` tells for how long no active controller has answered this broker."""
        self._session_timeout_ms = session_timeout_ms
        self._broker_id = broker_id
        self._silent_s = silent_s
        self._image = image
        self._network = network
        self._was_cut_off = False  # at the last look
        self._alone_since_s = math.inf
        self._may_be_last = False

    def is_cut_off(self) -> bool:
        """Returns True while the broker is not ready. That ends with the first response of an active controller."""
        return self._was_cut_off and self._is_silent()

    def refuses_clients(self) -> bool:
        """Returns True while it is cut off, unless it has been alone for long."""
        return self.is_cut_off() and not self._may_be_last

    def _is_silent(self) -> bool:
        return self._silent_s() > max(SILENT_S_MAX, self._session_timeout_ms() / 1000)

    async def run(self, on_change: Callable[[], None]) -> None:
        """Looks again and again, until it is cancelled. `on_change` is called when one of the two answers changes."""
        seemed_cut_off = False
        while True:
            contact = await self._ask_others() if self._is_silent() else Contact.IN_TOUCH
            seems_cut_off = contact is not Contact.IN_TOUCH and self._is_silent()
            # It takes two looks, because controllers that come back are found by one broker after the other.
            is_cut_off = seems_cut_off and seemed_cut_off
            seemed_cut_off = seems_cut_off
            now_s = asyncio.get_running_loop().time()
            self._alone_since_s = min(self._alone_since_s, now_s) if contact is Contact.ALONE else math.inf
            may_be_last = now_s - self._alone_since_s >= ALONE_S
            if (is_cut_off, may_be_last) != (self._was_cut_off, self._may_be_last):
                self._was_cut_off = is_cut_off
                self._may_be_last = may_be_last
                message = "broker_cut_off broker=%d now=%s refuses_clients=%s"
                logger.warning(message, self._broker_id, is_cut_off, self.refuses_clients())
                on_change()
            await asyncio.sleep(LOOK_S)

    async def _ask_others(self) -> Contact:
        others = [
            broker.endpoint_for_brokers
            for broker_id, broker in self._image().brokers.items()
            if broker_id != self._broker_id and broker.active and broker.endpoint_for_brokers is not None
        ]
        asked = random.sample(others, min(len(others), ASKED_MAX))
        responses = [response for response in await asyncio.gather(*map(self._ask, asked)) if response is not None]
        if any(responses):
            return Contact.LEFT_OUT
        return Contact.ALONE if 2 * len(responses) < len(asked) else Contact.IN_TOUCH

    async def _ask(self, other: Endpoint) -> bool | None:
        """Probes a broker like `probe_broker`, but returns False if it is known to be dead."""
        timeout_s = self._network.setup_timeout_ms / 1000 + RESPONSE_S_MAX  # a slow broker must not count as absent
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                response = await probe_broker(other, self._network, timeout_s)
                return False if response is None and await refuses_connections(self._network, other) else response
        return None


async def probe_broker(other: Endpoint, network: NodeNetwork, timeout_s: float) -> bool | None:
    """Returns whether another broker hears an active controller; None if it does not answer."""
    async with replica_channel(str(other), network) as channel:
        stub: Any = ReplicationStub(channel)  # the channel decides whether calls are awaited
        try:
            response = await stub.HighWatermarks(HighWatermarksRequest(), timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            return None if error.code() in _NO_RESPONSE else False
    return bool(response.has_controller_contact)
