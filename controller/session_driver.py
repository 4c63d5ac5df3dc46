"""Connects the brokers' sessions to the network and the clock.

The rules are pure, and are in liveness.py and sessions.py. This module passes heartbeats, broken streams and the time
to them, probes the port of a broker that may have crashed, and submits the resulting proposals to Raft. It also drives
the elections that depend on what brokers report in their heartbeats (elections/).

When something changes that a broker should know, for example that it is unfenced or may shut down, the driver sends it
a response at once, without waiting for its next heartbeat.
"""

import asyncio
import contextlib
import logging
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Sequence
from functools import partial
from typing import Final

from ..base.background import start_task
from ..base.clock import Clock
from ..cluster.broker import Endpoint
from ..node.links.link_table import LinkTable
from ..proto.command_pb2 import Command
from ..proto.controller_pb2 import BrokerDisk, BrokerHeartbeat, BrokerHeartbeatResponse, QuorumNode
from ..proto.errors import ErrorCode
from ..proto.identifiers import NONE_ID, BrokerEpoch, BrokerId, MetadataOffset
from ..proto.problems_pb2 import ProblemReport
from ..transport.cancellation import end_tasks
from .active_controller import ActiveController
from .contacts import Contacts
from .elections.unclean_recovery import UncleanRecovery
from .liveness import Event
from .node_clocks import NodeClocks
from .sessions import (
    FAILED_PROPOSAL_RETRY_MS,
    SHUTDOWN_STEP_PARTITIONS,
    BrokerSessions,
    HeartbeatResult,
    Proposal,
    ProposeFence,
    ProposeUnfence,
)
from .size_allowance import no_allowance
from .state_machine import MetadataStateMachine

logger = logging.getLogger(__name__)

TICK_MS_MAX: Final = 250
PROBE_PAUSES_MS: Final = (0, 10, 40)
"""The pause before each attempt to connect to the port of a broker that may have crashed.

A dying process closes its sockets one by one, so its port may still be open just after its stream broke.
"""


class SessionStream:
    """One broker's heartbeat stream. Responses are not queued, because a newer one makes the older ones obsolete."""

    def __init__(self) -> None:
        self.heartbeat: BrokerHeartbeat | None = None  # the latest one that was accepted
        self.problems = ProblemReport()  # from the latest heartbeat that had a report
        self._response: BrokerHeartbeatResponse | None = None
        self._ended = False
        self._changed = asyncio.Event()
        self.last_sent: BrokerHeartbeatResponse | None = None

    def respond(self, response: BrokerHeartbeatResponse) -> None:
        """Sends a response. It replaces one that was not sent yet."""
        self._response = response
        self.last_sent = response
        self._changed.set()

    def end(self) -> None:
        """Ends the stream. A response that is still waiting is sent first."""
        self._ended = True
        self._changed.set()

    async def next_response(self) -> BrokerHeartbeatResponse | None:
        """Waits for the next response and returns it, or returns None once the stream has ended."""
        while True:
            if self._response is not None:
                response, self._response = self._response, None
                return response
            if self._ended:
                return None
            self._changed.clear()
            await self._changed.wait()


class SessionDriver:
    """Runs the brokers' sessions while this controller is active. Use it from one event loop only."""

    def __init__(
        self,
        *,
        clock: Clock,
        machine: MetadataStateMachine,
        recovery: UncleanRecovery,
        session_timeout_ms: int,
        crash_grace_ms: int,
        is_port_closed: Callable[[Endpoint, Callable[[], None]], Awaitable[bool]],
        controllers: Callable[[], Sequence[QuorumNode]] = tuple,
        clocks: NodeClocks | None = None,
        contacts: Contacts | None = None,
        links: LinkTable | None = None,
        allowance_ms: Callable[[], int] = no_allowance,
    ) -> None:
        """Creates the driver.

        :param is_port_closed: probes a broker's port, as `refuses_connections` in node/links/crash_probe.py does
        :param controllers: returns the controllers to announce to brokers, whose configured list may be out of date
        :param links: gets the reports that come with heartbeats, which show other brokers that their sender is running
        :param allowance_ms: returns the time that a large cluster adds to `session_timeout_ms`
        """
        self._is_port_closed = is_port_closed
        self._controllers = controllers
        self._clocks = clocks
        self._contacts = contacts
        self._links = links
        self._clock = clock
        self._machine = machine
        self._recovery = recovery
        self._sessions = BrokerSessions(
            session_timeout_ms=session_timeout_ms, crash_grace_ms=crash_grace_ms, allowance_ms=allowance_ms
        )
        self._crash_grace_ms = crash_grace_ms
        # Regular ticks only have to find silent brokers. The crash grace, which is shorter, gets its own timer.
        self._tick_interval_ms = max(self._sessions.tick_interval_ms, min(session_timeout_ms // 10, TICK_MS_MAX))
        self._proposer: ActiveController | None = None  # None while this controller is not active
        self._streams: dict[SessionStream, None] = {}  # an ordered set, so that streams end in a repeatable order
        self._current: dict[BrokerId, SessionStream] = {}  # the stream that carried each broker's latest heartbeat
        self.full_brokers: frozenset[int] = frozenset()
        """Brokers whose disks are full or nearly so, as they last reported."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._probes: dict[BrokerId, asyncio.Task[None]] = {}  # one for each broker that may have crashed
        self._timer: asyncio.TimerHandle | None = None

    def became_active(self, proposer: ActiveController, lost_nodes: Container[int] = ()) -> None:
        """Begins the sessions when this controller becomes active, with a full timeout for every broker.

        :param lost_nodes: the combined nodes whose controllers cannot be reached. Their brokers have probably died
            too, so their ports are probed. Other brokers are not probed: if a firewall rejected connections from the
            controllers, every election of a controller would fence all brokers.
        """
        self._proposer = proposer
        self._sessions.became_active(self._machine.image, self._clock.monotonic_ms())
        self._recovery.image_changed(self._machine.image)
        self._tick()
        for broker in self._machine.image.brokers.values():
            if broker.node_id in lost_nodes and not broker.fenced:
                self._start_probe(broker.broker_id, broker.broker_epoch)

    def resigned(self) -> None:
        """Ends all streams when this controller is no longer active, so that brokers look for the next active one."""
        self._proposer = None
        self._sessions.resigned()
        self._recovery.resigned()
        if self._clocks is not None:
            self._clocks.resigned()
        self._current.clear()
        self.full_brokers = frozenset()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for stream in self._streams:
            stream.end()

    async def stop(self) -> None:
        """Cancels the pending proposals and probes."""
        self.resigned()
        await end_tasks(*self._tasks)

    def image_changed(self) -> None:
        """Updates the sessions and elections after a command was applied. Tells brokers what has changed for them."""
        if self._proposer is None:
            return
        self._sessions.image_changed(self._machine.image, self._clock.monotonic_ms())
        self._recovery.image_changed(self._machine.image)
        self._act()

    def is_alive(self, broker_id: BrokerId) -> bool:
        """Returns True if the broker with this id has a live session."""
        return self._sessions.is_alive(broker_id, self._clock.monotonic_ms())

    def disks(self) -> list[BrokerDisk]:
        """Returns the disks of the brokers, as they last reported. Empty while this controller is not active."""
        heartbeats = (stream.heartbeat for _, stream in sorted(self._current.items()))
        return [heartbeat.disk for heartbeat in heartbeats if heartbeat is not None and heartbeat.HasField("disk")]

    def problems(self) -> dict[BrokerId, ProblemReport]:
        """Returns the latest problem reports of the connected brokers. Empty while this controller is not active."""
        return {broker_id: stream.problems for broker_id, stream in self._current.items()}

    def open(self) -> SessionStream:
        """Registers a stream that a broker has opened."""
        stream = SessionStream()
        self._streams[stream] = None
        return stream

    async def read(self, stream: SessionStream, heartbeats: AsyncIterator[BrokerHeartbeat]) -> None:
        """Processes the heartbeats of a stream until it ends or breaks."""
        try:
            async for heartbeat in heartbeats:
                self._heartbeat(stream, heartbeat)
        finally:
            stream.end()

    def stamped(self, stream: SessionStream, response: BrokerHeartbeatResponse) -> BrokerHeartbeatResponse:
        """Adds what the broker needs to check its clock (rule 42). Call it at the moment of sending."""
        if self._clocks is None or stream.heartbeat is None:
            return response
        stamp = self._clocks.stamp("broker", stream.heartbeat.broker_id)
        verdict = None if self._proposer is None else self._clocks.compare()
        stamped = BrokerHeartbeatResponse(clock=stamp, clock_verdict=verdict)
        stamped.MergeFrom(response)
        return stamped

    def stall_reported(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> None:
        """Extends the session of a broker whose event loop is blocked, and logs a warning if the stall is long."""
        if self._sessions.stall_reported(broker_id, broker_epoch, self._clock.monotonic_ms()):
            logger.warning("broker_stalled broker=%d broker_epoch=%d", broker_id, broker_epoch)

    def closed(self, stream: SessionStream) -> None:
        """Forgets a stream that has ended. If it was the broker's current one, checks whether the broker crashed."""
        self._streams.pop(stream, None)
        heartbeat = stream.heartbeat
        if heartbeat is None or self._current.get(BrokerId(heartbeat.broker_id)) is not stream:
            return
        del self._current[BrokerId(heartbeat.broker_id)]
        self.full_brokers = self.full_brokers - {heartbeat.broker_id}
        if self._proposer is not None:
            logger.info("broker_stream_broken broker=%d broker_epoch=%d", heartbeat.broker_id, heartbeat.broker_epoch)
            broker_id = BrokerId(heartbeat.broker_id)
            broker_epoch = BrokerEpoch(heartbeat.broker_epoch)
            self._sessions.observe(broker_id, broker_epoch, Event.STREAM_BROKE, self._clock.monotonic_ms())
            self._act()
            self._start_probe(broker_id, broker_epoch)

    def _start_probe(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> None:
        self._act_after(self._crash_grace_ms + 1)
        self._probes[broker_id] = start_task(self._probe(broker_id, broker_epoch), name="session-probe")
        self._keep(self._probes[broker_id])

    async def _probe(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> None:
        """Connects to a broker's port to tell a crash from a lost connection. Its next heartbeat cancels the probe."""

        def observe(event: Event) -> None:
            self._sessions.observe(broker_id, broker_epoch, event, self._clock.monotonic_ms())

        on_open = partial(observe, Event.PROBE_ACCEPTED)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._sessions.session_timeout_ms / 1000):
                for pause_ms in PROBE_PAUSES_MS:
                    await asyncio.sleep(pause_ms / 1000)
                    broker = self._machine.image.brokers.get(broker_id)
                    if broker is None or broker.fenced or broker.endpoint_for_brokers is None:
                        return
                    is_closed = await self._is_port_closed(broker.endpoint_for_brokers, on_open)
                    observe(Event.PROBE_REFUSED if is_closed else Event.PROBE_ENDED)
                    self._act()
                    if is_closed:
                        return

    def _keep(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _heartbeat(self, stream: SessionStream, heartbeat: BrokerHeartbeat) -> None:
        broker_id = BrokerId(heartbeat.broker_id)
        response = self._sessions.heartbeat(
            broker_id,
            BrokerEpoch(heartbeat.broker_epoch),
            MetadataOffset(heartbeat.metadata_end_offset),
            heartbeat.want_shutdown,
            heartbeat.want_fence,
            self._clock.monotonic_ms(),
        )
        stream.respond(self._on_wire(response))
        if response.error_code is not ErrorCode.NONE:
            # The broker must first find the active controller, or register again.
            stream.end()
            return
        stream.heartbeat = heartbeat
        if self._contacts is not None:
            self._contacts.heard(broker_id)
        if self._links is not None and heartbeat.HasField("link_report"):
            self._links.take_report(heartbeat.link_report, self._clock.monotonic_ms())
        self._recovery.heartbeat(heartbeat)
        if heartbeat.HasField("problems"):
            stream.problems = heartbeat.problems
        self._current[broker_id] = stream
        if (probe := self._probes.pop(broker_id, None)) is not None:
            probe.cancel()
        if self._clocks is not None and heartbeat.HasField("clock"):
            self._clocks.received("broker", broker_id, heartbeat.clock)
        if heartbeat.disk.crowded != (broker_id in self.full_brokers):
            self.full_brokers = self.full_brokers ^ {broker_id}
        self._act()

    def _act(self) -> None:
        """Submits the proposals and elections that are due, and tells each broker if its response has changed."""
        if self._proposer is None:
            return
        for proposal in self._sessions.tick(self._clock.monotonic_ms()):
            retry = partial(self._retry_proposal, proposal)
            self._keep(start_task(self._propose(self._proposer, proposal), name="session-proposal", on_failure=retry))
        if (election := self._recovery.next_command(self._clock.monotonic_ms(), self.is_alive)) is not None:
            elect = self._elect(self._proposer, election)
            self._keep(start_task(elect, name="election-proposal", on_failure=self._election_failed))
        for broker_id, stream in self._current.items():
            if stream.heartbeat is None:
                continue
            response = self._on_wire(self._sessions.response(broker_id, BrokerEpoch(stream.heartbeat.broker_epoch)))
            if response != stream.last_sent:
                stream.respond(response)
                if response.error_code:
                    stream.end()

    def _tick(self) -> None:
        self._act()
        if self._clocks is not None and not self._current:  # with brokers connected, `stamped` compares the clocks
            self._clocks.compare()
        self._timer = asyncio.get_running_loop().call_later(self._tick_interval_ms / 1000, self._tick)

    def _act_after(self, wait_ms: int) -> None:
        """Schedules `_act` for a deadline that should not wait for the next regular tick."""
        asyncio.get_running_loop().call_later(wait_ms / 1000, self._act)

    async def _propose(self, proposer: ActiveController, proposal: Proposal) -> None:
        logger.info("broker_session proposal=%s", proposal)
        response = await proposer.propose(_command(proposal))
        if response.error_code != ErrorCode.NONE:
            logger.info(
                "broker_session_proposal_failed broker=%d error=%s",
                proposal.broker_id,
                response.error_message or ErrorCode.of(response.error_code).name,
            )
            self._retry_proposal(proposal)

    def _retry_proposal(self, proposal: Proposal, _error: Exception | None = None) -> None:
        self._sessions.proposal_failed(proposal.broker_id, self._clock.monotonic_ms())
        self._act_after(FAILED_PROPOSAL_RETRY_MS + 1)

    def _election_failed(self, _error: Exception) -> None:
        """Lets a later tick propose the election again."""
        self._recovery.command_ended(self._clock.monotonic_ms())

    async def _elect(self, proposer: ActiveController, command: Command) -> None:
        command.request_id = uuid.uuid4().bytes
        response = await proposer.propose(command)
        logger.info(
            "leaders_by_logs command=%s partitions=%d error=%s",
            command.WhichOneof("command"),
            len(command.elect_by_logs.partitions) + len(command.depose_leaders.partitions),
            ErrorCode.of(response.error_code).name,
        )
        self._recovery.command_ended(self._clock.monotonic_ms())
        self._act()

    def _on_wire(self, response: HeartbeatResult) -> BrokerHeartbeatResponse:
        return BrokerHeartbeatResponse(
            error_code=response.error_code,
            active_controller_id=NONE_ID,
            is_fenced=response.is_fenced,
            is_caught_up=response.is_caught_up,
            should_shut_down=response.should_shut_down,
            session_timeout_ms=self._sessions.session_timeout_ms,
            full_brokers=sorted(self.full_brokers),
            controllers=self._controllers(),
        )


def _command(proposal: Proposal) -> Command:
    broker_id = proposal.broker_id
    broker_epoch = proposal.broker_epoch
    command = Command(request_id=uuid.uuid4().bytes)
    if isinstance(proposal, ProposeFence):
        command.fence_brokers.brokers.add(broker_id=broker_id, broker_epoch=broker_epoch)
    elif isinstance(proposal, ProposeUnfence):
        command.unfence_broker.broker_id = broker_id
        command.unfence_broker.broker_epoch = broker_epoch
    else:
        command.controlled_shutdown.broker_id = broker_id
        command.controlled_shutdown.broker_epoch = broker_epoch
        command.controlled_shutdown.partitions_max = SHUTDOWN_STEP_PARTITIONS
    return command
