"""Keeps a node's table of links up to date, answers the probes of other nodes, and reports broken links (rule 44).

A broker probes brokers and controllers, and a controller probes the other controllers. These are the connections that
the cluster needs, now or after the next failover. The answer to a probe has the reports of all nodes that its sender
knows of, so the reports get around a broken link without an active controller, and any broker can show them.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import override

import grpc
import grpc.aio

from ... import __version__
from ...base.background import keep_running
from ...base.clock import Clock
from ...proto.links import Node, broken_links_message
from ...proto.links_pb2 import LinkReport, ProbeRequest, ProbeResponse
from ...proto.links_pb2_grpc import LinksServicer
from ...proto.problems_pb2 import ProblemKind
from ...transport.cancellation import end_tasks
from ...transport.ended_calls import end_call
from ...transport.node_network import NodeNetwork
from ..problems import Finding, Problems
from .link import Link, Size, Target
from .link_prober import LinkListener, LinkProber
from .link_table import SLOW_INTERVAL_MS, LinkTable

logger = logging.getLogger(__name__)


def new_link_table(node: Node, network: NodeNetwork, hears_controller: Callable[[], bool] = bool) -> LinkTable:
    """Returns the empty table of a node that runs this version of Klamm."""
    return LinkTable(node, __version__, network.timeout_factor, hears_controller)


class LinkWatch(LinksServicer):
    """Lives on the node's event loop. Add it to the server for other nodes, and `run` it once that server listens."""

    def __init__(
        self,
        table: LinkTable,
        targets: Callable[[], Mapping[Node, Target]],
        *,
        cluster_id: Callable[[], str | None],
        clock: Clock,
        network: NodeNetwork,
        problems: Problems,
        listener: LinkListener | None = None,
    ) -> None:
        """Creates the watch. `targets` returns the nodes that can be probed; this node may be among them."""
        self._table = table
        self._targets = targets
        self._cluster_id = cluster_id
        self._clock = clock
        self._network = network
        self._problems = problems
        self._listener = listener
        self._probers: dict[Link, LinkProber] = {}
        self._tasks: dict[Link, asyncio.Task[None]] = {}
        self._shown: list[Node] = []
        table.on_demand = self._wake

    def reports(self) -> list[LinkReport]:
        """Returns this node's report, and the recent ones of other nodes."""
        return self._table.reports(self._clock.monotonic_ms())

    @override
    async def Probe(
        self, request: ProbeRequest, context: grpc.aio.ServicerContext[ProbeRequest, ProbeResponse]
    ) -> ProbeResponse:
        """Takes the caller's report, and returns the reports that this node has, with the request's padding."""
        cluster_id = self._cluster_id()
        is_other_cluster = bool(cluster_id) and request.cluster_id not in ("", cluster_id)
        if is_other_cluster or Node.from_message(request.target) != self._table.node:
            await end_call(context, grpc.StatusCode.NOT_FOUND, "another node has this address")
        self._table.take_report(request.report, self._clock.monotonic_ms())
        return ProbeResponse(reports=self.reports(), padding=request.padding[: Size.LARGE])

    async def run(self) -> None:
        """Keeps one prober for each target, until it is cancelled."""
        try:
            while True:
                self._table.node_ran(self._clock.monotonic_ms())
                await self._follow_targets()
                await asyncio.sleep(SLOW_INTERVAL_MS / 1000)
        finally:
            await self._end_probers(list(self._probers))

    async def _follow_targets(self) -> None:
        self._table.set_targets(self._targets())
        links = self._table.links
        await self._end_probers([link for link in self._probers if links.get(link.node) is not link])
        for link in links.values():
            if link not in self._probers:
                prober = LinkProber(
                    link, self._table, self, cluster_id=self._cluster_id, clock=self._clock, network=self._network
                )
                self._probers[link] = prober
                self._tasks[link] = keep_running(prober.run, name="link-probe", subject=link.node)

    async def _end_probers(self, links: list[Link]) -> None:
        for link in links:
            del self._probers[link]
        if links:
            await end_tasks(*(self._tasks.pop(link) for link in links))

    def _wake(self, link: Link) -> None:
        if (prober := self._probers.get(link)) is not None:
            prober.wake()

    def link_changed(self, link: Link) -> None:
        """Updates the status, and tells the listener."""
        self._problems.run(self.check)
        if self._listener is not None:
            self._listener.link_changed(link)

    def connection_replaced(self, link: Link, silent_since_ms: int) -> None:
        """Tells the listener that a new connection works where the old one was silent."""
        if self._listener is not None:
            self._listener.connection_replaced(link, silent_since_ms)

    def check(self) -> list[Finding]:
        """Finds this node's broken links, and logs them when they change."""
        now_ms = self._clock.monotonic_ms()
        self._table.node_ran(now_ms)  # after a stall, the table reports nothing until it has been told of it
        broken = self._table.broken_links(now_ms)
        targets = [failure.target for failure in broken]
        if targets != self._shown:
            self._shown = targets
            logger.warning("links_broken node=%s targets=%s", self._table.node, ",".join(map(str, targets)) or "none")
        return [Finding(ProblemKind.LINK_BROKEN, broken_links_message(broken))] if broken else []
