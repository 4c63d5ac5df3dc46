"""Probes that ask several controllers in parallel which of them is active.

A probe is one DescribeQuorum call. The search for the active controller reads the responses. The greetings to the
standbys ignore them, because their only purpose is that the standby hears the broker.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final

from ...base.background import start_awaited
from ...proto.controller_pb2 import DescribeQuorumResponse
from ...transport.node_network import NodeNetwork
from .controller_link import ControllerLink

PROBE_TIMEOUT_MS: Final = 3_000
"""The initial timeout of a probe. The link raises it for a controller that is slow."""

type SendProbe = Callable[[ControllerLink], Coroutine[Any, Any, DescribeQuorumResponse | None]]
"""Probes one controller. Returns None if there is no usable response."""


class ControllerProbes:
    """The probes in progress. There is at most one for each controller, so they do not pile up at one that hangs."""

    def __init__(self, send: SendProbe, network: NodeNetwork) -> None:
        self._send = send
        self._network = network
        self.pending: Final[dict[ControllerLink, asyncio.Task[DescribeQuorumResponse | None]]] = {}
        """The probes whose results have not been taken yet."""

    def start(self, links: Iterable[ControllerLink]) -> None:
        """Probes each of these controllers, unless its last probe is still pending."""
        for link in links:
            if link not in self.pending and not self._network.lacks_socket(link.address):
                self.pending[link] = start_awaited(self._send(link))

    async def wait(self, timeout_s: float) -> bool:
        """Waits until one of the pending probes has ended. Returns False if none ends in time."""
        done, _ = await asyncio.wait(self.pending.values(), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        return bool(done)

    def take_responses(self) -> list[tuple[ControllerLink, DescribeQuorumResponse]]:
        """Removes the probes that have ended, and returns the responses of those that succeeded."""
        ended = [link for link, probe in self.pending.items() if probe.done()]
        results = [(link, self.pending.pop(link).result()) for link in ended]
        return [(link, response) for link, response in results if response is not None]
