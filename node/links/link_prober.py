"""Sends the probes of one link, and writes their fate into the table of links.

While a link works, its probes share one connection. After a miss, the prober tries a new connection, because a firewall
may have forgotten the old one. It also keeps waiting for the oldest attempt, because the link may only be slow.
Whichever answers first is kept. So a probe has no deadline: it ends when it is answered or its connection breaks.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Final, NamedTuple, Protocol

import grpc
import grpc.aio

from ...base.background import start_awaited
from ...base.clock import Clock
from ...cluster.broker import Endpoint
from ...proto.links_pb2 import ProbeRequest
from ...proto.links_pb2_grpc import LinksStub
from ...transport.cancellation import end_tasks
from ...transport.channels import probe_channel
from ...transport.node_identity import NodeRole
from ...transport.node_network import NodeNetwork
from .crash_probe import refuses_connections
from .link import Link, Size
from .link_table import LinkTable

logger = logging.getLogger(__name__)


class LinkListener(Protocol):
    """Is told when there is something new in the table of links."""

    def link_changed(self, link: Link) -> None:
        """Called after each miss, after the first answer that follows one, and after each answer to a large probe."""

    def connection_replaced(self, link: Link, silent_since_ms: int) -> None:
        """Called when a new connection has answered, while the old one has been silent since this time."""


class _Connection(NamedTuple):
    address: str
    stub: Any  # the channel decides whether calls are awaited
    channel: AsyncExitStack  # closes it


type _Attempt = asyncio.Task[_Connection | None]


class LinkProber:
    """Lives on the node's event loop. `run` it as a task, so that a node that hangs delays no other node's probes."""

    def __init__(
        self,
        link: Link,
        table: LinkTable,
        listener: LinkListener,
        *,
        cluster_id: Callable[[], str | None],
        clock: Clock,
        network: NodeNetwork,
    ) -> None:
        self._link = link
        self._table = table
        self._listener = listener
        self._cluster_id = cluster_id
        self._clock = clock
        self._network = network
        self._addresses: Final = deque(link.target.addresses)
        self._kept: _Connection | None = None  # the one that has answered last, while no attempt uses it
        self._is_in_demand = asyncio.Event()

    def wake(self) -> None:
        """Makes the prober ask the table again when its next probe is due."""
        self._is_in_demand.set()

    async def run(self) -> None:
        """Probes the link whenever the table wants that, until it is cancelled."""
        try:
            while True:
                await self._wait_until_due()
                await self._probe_until_answered(Size.SMALL)
                if self._table.needs_padded_probes(self._link, self._clock.monotonic_ms()):
                    await self._probe_until_answered(Size.MEDIUM)
                    await self._probe_until_answered(Size.LARGE)
        finally:
            if (kept := self._take_kept()) is not None:
                await kept.channel.aclose()

    async def _wait_until_due(self) -> None:
        while (wait_ms := self._table.wait_ms(self._link, self._clock.monotonic_ms())) > 0:
            self._is_in_demand.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(None if wait_ms == math.inf else wait_ms / 1000):
                    await self._is_in_demand.wait()

    def _take_kept(self) -> _Connection | None:
        kept = self._kept
        self._kept = None
        return kept

    async def _probe_until_answered(self, size: Size) -> None:
        """Makes one attempt after another, of which only the oldest and the newest stay open."""
        first = self._begin_attempt(size)
        attempts = [first]
        try:
            while (winner := await self._wait_for_answer(attempts)) is None:
                self._table.missed(self._link, self._clock.monotonic_ms(), self._clock.wall_ms())
                self._listener.link_changed(self._link)
                await self._wait_until_due()
                if (winner := _answered(attempts)) is not None:
                    break
                attempts = [attempt for attempt in attempts if not attempt.done()]
                await _end(attempts[1:])
                attempts[1:] = []
                attempts.append(self._begin_attempt(size))
            attempts.remove(winner)
            self._kept = winner.result()
            self._note_answer(size, is_first_attempt=winner is first)
        finally:
            await _end(attempts)

    def _note_answer(self, size: Size, *, is_first_attempt: bool) -> None:
        failure = self._link.failure
        self._table.answered(self._link, self._clock.monotonic_ms())
        if failure is not None or size is Size.LARGE:
            self._listener.link_changed(self._link)
        if failure is not None and not is_first_attempt:
            self._listener.connection_replaced(self._link, failure.since_ms)

    def _begin_attempt(self, size: Size) -> _Attempt:
        self._table.attempt_began(self._link, size, self._clock.monotonic_ms())
        return start_awaited(self._attempt(size), name="link-probe")

    async def _wait_for_answer(self, attempts: list[_Attempt]) -> _Attempt | None:
        """Returns the oldest attempt that was answered, or None once the newest one is a miss.

        An attempt that fails at once is a miss only after the shortest patience, so that a break always takes its time.
        """
        link = self._link
        began_ms = self._clock.monotonic_ms()
        while (winner := _answered(attempts)) is None:
            patience_ms = link.patience_ms_min if attempts[-1].done() else link.patience_ms()
            left_ms = began_ms + patience_ms - self._clock.monotonic_ms()
            if left_ms <= 0:
                break
            if waiting := [attempt for attempt in attempts if not attempt.done()]:
                await asyncio.wait(waiting, timeout=left_ms / 1000, return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(left_ms / 1000)
        return winner

    async def _attempt(self, size: Size) -> _Connection | None:
        """Sends a probe on the kept connection, or else on a new one. Returns the connection if it was answered."""
        if (kept := self._take_kept()) is not None:
            return await self._probe_or_close(kept, [size])
        # The smaller sizes go first, because their answers show how slow the link is now, and that its other end runs.
        sizes = [smaller for smaller in Size if smaller <= size]
        addresses = list(self._addresses)
        self._addresses.rotate(-1)  # an address that swallows packets must not hide the others
        for address in addresses:
            if (connection := await self._probe_or_close(await self._connect(address), sizes)) is not None:
                return connection
        return None

    async def _connect(self, address: str) -> _Connection:
        role = NodeRole.CONTROLLER if self._link.node.is_controller else NodeRole.BROKER
        stack = AsyncExitStack()
        channel = await stack.enter_async_context(probe_channel(address, self._network, role))
        return _Connection(address, LinksStub(channel), stack)

    async def _probe_or_close(self, connection: _Connection, sizes: list[Size]) -> _Connection | None:
        """Returns the connection if it has answered all these probes, and closes it otherwise."""
        async with AsyncExitStack() as unless_answered:
            unless_answered.push_async_callback(connection.channel.aclose)
            try:
                for size in sizes:
                    await self._probe(connection, size)
            except grpc.aio.AioRpcError as error:
                logger.debug("link_probe_failed target=%s error=%s", self._link.node, error.code().name)
                await self._note_failure(connection.address, error.code())
                return None
            unless_answered.pop_all()
        return connection

    async def _probe(self, connection: _Connection, size: Size) -> None:
        asked_ms = self._clock.monotonic_ms()
        request = ProbeRequest(
            cluster_id=self._cluster_id() or "",
            target=self._link.node.to_message(),
            report=self._table.own_report(asked_ms).to_message(asked_ms),
            padding=bytes(size),
        )
        response = await connection.stub.Probe(request)
        now_ms = self._clock.monotonic_ms()
        self._link.measured(size, asked_ms, now_ms)
        self._table.take_answer(response.reports, asked_ms, now_ms)

    async def _note_failure(self, address: str, code: grpc.StatusCode) -> None:
        """Notes whether the other machine has replied at all. gRPC has one code for a closed port and for silence."""
        if self._link.node.is_controller:
            return  # only the check for being isolated needs to know, and it asks brokers
        if code is not grpc.StatusCode.UNAVAILABLE or await self._is_port_closed(address):
            self._link.refused()
        else:
            self._link.unanswered()

    async def _is_port_closed(self, address: str) -> bool:
        host, _, port = address.rpartition(":")
        with suppress(TimeoutError):
            async with asyncio.timeout(self._link.patience_ms() / 1000):
                return await refuses_connections(self._network, Endpoint(host.strip("[]"), int(port)))
        return False


def _answered(attempts: list[_Attempt]) -> _Attempt | None:
    return next((attempt for attempt in attempts if attempt.done() and attempt.result() is not None), None)


async def _end(attempts: list[_Attempt]) -> None:
    """Cancels the attempts, and closes the connections of those that were answered too late to be kept."""
    if not attempts:
        return
    await end_tasks(*attempts)
    for attempt in attempts:
        if not attempt.cancelled() and (connection := attempt.result()) is not None:
            await connection.channel.aclose()
