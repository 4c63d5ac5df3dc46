"""Probes the other nodes all the time, and reports the links that are broken (rule 44). `proto/links.py` has the rule.

A broker probes all brokers and controllers, and a controller the other controllers. These are the connections that the
cluster needs, now or after the next failover. The response to a probe has the reports of all nodes that the target
knows of, so the results get around a broken link without an active controller, and any broker can show them.

Nothing but the status depends on this. Elections have their own probes (`broker/membership/peer_watch.py`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import grpc
import grpc.aio

from .. import __version__
from ..proto.identifiers import NONE_ID
from ..proto.links import FAILED_PROBE_MS_MAX, Failure, LinkMap, Node, Report, broken_links_message
from ..proto.links_pb2 import LinkReport, ProbeRequest, ProbeResponse
from ..proto.links_pb2_grpc import LinksServicer, LinksStub
from ..proto.problems_pb2 import ProblemKind
from ..transport.background import keep_running
from ..transport.cancellation import end_tasks
from ..transport.channels import probe_channel
from ..transport.ended_calls import end_call
from ..transport.node_identity import NodeRole
from ..transport.node_network import NodeNetwork
from .clock import Clock
from .problems import Problems

logger = logging.getLogger(__name__)

INTERVAL_MS: Final = 2_000
PROBES_PER_SECOND_MAX: Final = 4
"""In a large cluster, the interval grows so that a node sends no more than this."""
RESPONSE_MS: Final = 2_000
"""For a probe on a connection that has worked. One on a new connection gets the network's setup timeout."""
STALL_MS: Final = 2 * INTERVAL_MS
"""If the watch has not run for this long, the node was paused or too busy, and failed probes say nothing of links."""

Addresses = tuple[str, ...]
"""Where a node may be. They are tried in order, and the first one is shown."""


class LinkWatch(LinksServicer):
    """Lives on the node's event loop. Add it to the server for other nodes, and `run` it once that server listens."""

    def __init__(
        self,
        node: Node,
        targets: Callable[[], Mapping[Node, Addresses]],
        *,
        cluster_id: Callable[[], str | None],
        clock: Clock,
        network: NodeNetwork,
        problems: Problems,
    ) -> None:
        """Creates the watch. `targets` returns the nodes to probe; this node may be among them."""
        self._node = node
        self._targets = targets
        self._cluster_id = cluster_id
        self._clock = clock
        self._network = network
        self._problems = problems
        self._map = LinkMap()
        self._failures: dict[Node, Failure] = {}
        self._probers: dict[tuple[Node, Addresses], asyncio.Task[None]] = {}
        self._running_since_ms = 0
        self._looked_ms: int | None = None
        self._shown: list[Node] = []

    def reports(self) -> list[LinkReport]:
        """Returns this node's report, and the recent ones of other nodes."""
        now_ms = self._clock.monotonic_ms()
        others = (report for report in self._map.recent(now_ms) if report.node != self._node)
        return [report.to_message(now_ms) for report in (self._own_report(now_ms), *others)]

    async def Probe(
        self, request: ProbeRequest, context: grpc.aio.ServicerContext[ProbeRequest, ProbeResponse]
    ) -> ProbeResponse:
        """Takes the caller's report, and returns those that this node has."""
        cluster_id = self._cluster_id()
        is_other_cluster = bool(cluster_id) and request.cluster_id not in ("", cluster_id)
        if is_other_cluster or Node.from_message(request.target) != self._node:
            await end_call(context, grpc.StatusCode.NOT_FOUND, "another node has this address")
        now_ms = self._clock.monotonic_ms()
        # Right after a stall, the request may have waited so long that its sender is dead by now.
        if now_ms - self._own_report(now_ms).running_since_ms >= INTERVAL_MS:
            self._map.merge([request.report], now_ms)
        return ProbeResponse(reports=self.reports())

    async def run(self) -> None:
        """Probes the targets, until it is cancelled. Returns at once in a local cluster."""
        if self._network.socket_dir is not None:  # on one machine, no link can break
            return
        try:
            while True:
                now_ms = self._clock.monotonic_ms()
                if self._has_stalled(now_ms):
                    self._running_since_ms = now_ms
                    self._failures.clear()
                self._looked_ms = now_ms
                await self._follow_targets()
                self._show_broken_links()
                await asyncio.sleep(INTERVAL_MS / 1000)
        finally:
            probers, self._probers = self._probers, {}
            await end_tasks(*probers.values())

    def _has_stalled(self, now_ms: int) -> bool:
        return self._looked_ms is None or now_ms - self._looked_ms > STALL_MS

    def _own_report(self, now_ms: int) -> Report:
        if self._has_stalled(now_ms):
            return Report(self._node, now_ms, now_ms, version=__version__)
        return Report(self._node, self._running_since_ms, now_ms, tuple(self._failures.values()), __version__)

    async def _follow_targets(self) -> None:
        """Keeps one task for each target, so that a target that hangs does not delay the probes of the others."""
        wanted = {target: addresses for target, addresses in self._targets().items() if target != self._node}
        for target, addresses in list(self._probers):
            if wanted.get(target) != addresses:
                await end_tasks(self._probers.pop((target, addresses)))
                self._failures.pop(target, None)
        for target, addresses in wanted.items():
            if (target, addresses) not in self._probers:
                self._probers[target, addresses] = keep_running(
                    partial(self._keep_probing, target, addresses), name="link-probe", subject=target
                )

    async def _keep_probing(self, target: Node, addresses: Addresses) -> None:
        while True:
            await self._pause()
            had_contact = True
            while had_contact:  # a firewall may only have forgotten the connection, so a new one is tried at once
                began_ms = self._clock.monotonic_ms()
                had_contact = await self._probe_until_failure(target, addresses)
                if not had_contact:
                    self._failed(target, addresses[0], began_ms)

    async def _probe_until_failure(self, target: Node, addresses: Addresses) -> bool:
        """Connects to the target, and probes it for as long as it answers. Returns False if it never has."""
        role = NodeRole.CONTROLLER if target.is_controller else NodeRole.BROKER
        for address in addresses:
            async with probe_channel(address, self._network, role) as channel:
                stub = LinksStub(channel)
                if not await self._probe(stub, target, self._network.setup_timeout_ms):
                    continue
                while True:
                    await self._pause()
                    began_ms = self._clock.monotonic_ms()
                    if not await self._probe(stub, target, RESPONSE_MS * self._network.timeout_factor):
                        self._failed(target, address, began_ms)
                        return True
        return False

    async def _pause(self) -> None:
        await asyncio.sleep(max(INTERVAL_MS / 1000, len(self._probers) / PROBES_PER_SECOND_MAX))

    async def _probe(self, stub: Any, target: Node, timeout_ms: float) -> bool:
        """Exchanges reports with the target. Returns False if it does not answer, or refuses."""
        asked_ms = self._clock.monotonic_ms()
        request = ProbeRequest(
            cluster_id=self._cluster_id() or "",
            target=target.to_message(),
            report=self._own_report(asked_ms).to_message(asked_ms),
        )
        try:
            response = await stub.Probe(request, timeout=timeout_ms / 1000)
        except grpc.aio.AioRpcError as error:
            logger.debug("link_probe_failed target=%s error=%s", target, error.code().name)
            return False
        self._map.merge(response.reports, asked_ms)
        if self._failures.pop(target, None) is not None:
            self._show_broken_links()
        return True

    def _failed(self, target: Node, address: str, began_ms: int) -> None:
        now_ms = self._clock.monotonic_ms()
        if began_ms < self._own_report(now_ms).running_since_ms:
            return  # this node has stalled during the probe
        until_ms = min(now_ms, began_ms + FAILED_PROBE_MS_MAX)
        failure = self._failures.get(target) or Failure(target, address, began_ms, until_ms, self._clock.wall_ms())
        self._failures[target] = failure._replace(until_ms=until_ms)
        self._show_broken_links()

    def _show_broken_links(self) -> None:
        now_ms = self._clock.monotonic_ms()
        broken = self._map.broken_links(self._own_report(now_ms), now_ms)
        if broken:
            self._problems.report("", NONE_ID, ProblemKind.LINK_BROKEN, broken_links_message(broken))
        else:
            self._problems.clear("", NONE_ID, ProblemKind.LINK_BROKEN)
        targets = [failure.target for failure in broken]
        if targets != self._shown:
            self._shown = targets
            logger.warning("links_broken node=%s targets=%s", self._node, ",".join(map(str, targets)) or "none")
