"""Sends a broker's requests to the controllers: commands, and questions about the quorum and the cluster.

A command is sent again under the same request id until it gets a response. It is therefore carried out only once,
however often the active controller changes or a response is lost. `detection/controller_tracker.py` finds the active
controller, and a command in progress moves to the next one as soon as that is found.
"""

import asyncio
import logging
import uuid
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import grpc
import grpc.aio

from ...base.background import start_awaited
from ...base.backoff import Backoff, jittered
from ...base.clock import Clock
from ...base.timeouts import GrowingTimeouts
from ...proto.command_pb2 import Command, CommandResponse
from ...proto.controller_pb2 import DescribeQuorumRequest, DescribeQuorumResponse
from ...proto.errors import ErrorCode, NodeNotReadyError
from ...proto.identifiers import NONE_ID
from ...proto.problems_pb2 import ProblemReport
from ...transport.cancellation import end_tasks
from ...transport.channels import address_of
from ...transport.node_network import TCP, NodeNetwork
from ..detection.controller_link import ControllerLink
from ..detection.controller_probes import PROBE_TIMEOUT_MS
from ..detection.controller_search import SEARCH_PAUSE_MS, SEARCH_PAUSE_MS_MAX
from ..detection.controller_tracker import CONTROLLERS_BEHIND, ControllerReplacedError, ControllerTracker
from ..detection.known_controllers import KnownControllers

logger = logging.getLogger(__name__)

RETRY_PAUSE_MS: Final = 20
RETRY_PAUSE_MS_MAX: Final = 400
ATTEMPT_TIMEOUT_MS: Final = 3_000
"""The initial timeout of one attempt to send a command. It grows if attempts time out."""
WAIT_WARNING_MS: Final = 30_000
"""How often a starting broker logs that it waits for the controllers. It never gives up, because that would also end
the controller in its process, which the others may need for a majority."""
_START_CONTROLLERS: Final = (
    "start a majority of the controllers (`klamm recover` if their data is lost), read their logs, or correct "
    "controller.quorum.bootstrap.servers"
)
STANDBY_WAIT_MS: Final = 500
"""How long a broker waits for the standbys' problems. The console and the command wait only two seconds for it."""
_CLUSTER_ID_REQUEST: Final = DescribeQuorumRequest(without_problems=True)

# After these errors the same command is sent again: it was not carried out, or that is unknown.
_RETRIED: Final = frozenset(
    {ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.THROTTLING_QUOTA_EXCEEDED}
)

# gRPC failures that are not caused by the request itself.
_TRANSIENT: Final = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.UNKNOWN,
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.ABORTED,
    }
)


class ControllerClient:
    """A broker's client of the controllers. Use it from one event loop.

    It owns the links (`known`) and the `tracker`, which the heartbeats and the metadata stream use too.
    """

    def __init__(
        self,
        bootstrap: Sequence[tuple[str, int]],
        clock: Clock,
        network: NodeNetwork = TCP,
        broker_id: int = NONE_ID,
        *,
        on_behind: Callable[[], None] = lambda: None,
    ) -> None:
        """Creates the client. `on_behind` is called if the controllers lack metadata that a broker has seen."""
        self.known: Final = KnownControllers(bootstrap, network, broker_id)
        self.tracker: Final = ControllerTracker(self.known, on_behind=on_behind)
        self._clock = clock
        self._timeouts = GrowingTimeouts()

    async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
        """Asks the active controller to carry out a command exactly once.

        Gives up after `timeout_ms` and returns REQUEST_TIMED_OUT: it is then unknown whether the command took effect.
        Any other error comes from the controllers.
        """
        if not command.request_id:
            command.request_id = uuid.uuid4().bytes
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        backoff = Backoff(RETRY_PAUSE_MS, RETRY_PAUSE_MS_MAX, jitter=jittered)
        while True:
            remaining_ms = deadline_ms - self._clock.monotonic_ms()
            if remaining_ms <= 0:
                return CommandResponse(
                    error_code=ErrorCode.REQUEST_TIMED_OUT,
                    error_message=f"no response from the active controller within {timeout_ms} ms "
                    f"({self._addresses()}){f'; {CONTROLLERS_BEHIND}' if self.tracker.behind else ''}",
                    active_controller_id=-1,
                )
            response = await self._attempt(command, remaining_ms)
            if response is not None and not _is_retried(response):
                return response
            remaining_ms = max(deadline_ms - self._clock.monotonic_ms(), 0)
            await asyncio.sleep(min(backoff.next_ms(), RETRY_PAUSE_MS_MAX, remaining_ms) / 1000)

    async def submit_until_answered(self, command: Command) -> CommandResponse:
        """Submits a command like `submit`, but without a time limit."""
        while True:
            response = await self.submit(command, timeout_ms=WAIT_WARNING_MS)
            if response.error_code != ErrorCode.REQUEST_TIMED_OUT:
                return response
            self.warn_of_waiting("an active controller")

    async def knows_active_controller(self) -> bool:
        """Returns True if the broker knows the active controller. Otherwise it starts a search, but does not wait."""
        try:
            await self.tracker.active(timeout_ms=0)
        except NodeNotReadyError:
            return False
        return True

    def warn_of_waiting(self, awaited: str) -> None:
        """Logs what the broker needs from the controllers before it can start, and what the operator can do."""
        action = CONTROLLERS_BEHIND if self.tracker.behind else _START_CONTROLLERS
        logger.warning(
            "waiting_for_controllers awaited=%r addresses=%s action=%s%s",
            awaited,
            self._addresses(),
            action,
            self._refusals(),
        )

    async def _attempt(self, command: Command, timeout_ms: int) -> CommandResponse | None:
        """Sends the command to the current active controller. Returns None if there was no response."""
        try:
            active = await self.tracker.active(timeout_ms=timeout_ms)
        except NodeNotReadyError:
            return None
        try:
            with self._timeouts.attempt((active.link, command.WhichOneof("command")), ATTEMPT_TIMEOUT_MS) as attempt:
                call = active.link.stub.Submit(command, timeout=min(timeout_ms, attempt.timeout_ms) / 1000)
                response = await self.tracker.while_active(active, _response_of(call))
        except ControllerReplacedError:
            return None
        except grpc.aio.AioRpcError as error:
            if error.code() not in _TRANSIENT:
                return CommandResponse(
                    error_code=ErrorCode.UNKNOWN_SERVER_ERROR,
                    error_message=f"controller {active.link.address}: {error.code().name}: {error.details()}",
                    active_controller_id=-1,
                )
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                self.tracker.report_failure(active, f"submit: {error.code().name}")
            else:
                self.tracker.suspect(active)  # it may be busy, or only this call failed, so its streams stay open
            return None
        if response.error_code == ErrorCode.NOT_CONTROLLER:
            self.tracker.report_failure(active, "it is not the active controller")
        return response

    async def describe_quorum(self, *, timeout_ms: int = 1_000) -> DescribeQuorumResponse | None:
        """Returns the state of the quorum according to the active controller, or else to any other.

        The others are asked in parallel if the active one has not responded within `timeout_ms`. Returns None if no
        controller responds.
        """
        active = self.tracker.current
        preferred = self.tracker.behind if active is None else active.link
        probes: dict[ControllerLink, asyncio.Task[DescribeQuorumResponse | None]] = {}
        try:
            if preferred is not None:
                first = probes[preferred] = start_awaited(self._describe(preferred, timeout_ms))
                await asyncio.wait({first}, timeout=timeout_ms / 1000)
                if first.done() and first.result() is not None:
                    return first.result()
            for link in self.known.links:
                if link is not preferred:
                    probes[link] = start_awaited(self._describe(link, timeout_ms))
            for probe in asyncio.as_completed(probes.values()):
                if (response := await probe) is not None:
                    return response
            return None
        finally:
            await end_tasks(*probes.values())

    async def standby_problems(self, quorum: DescribeQuorumResponse) -> dict[int, ProblemReport]:
        """Asks the other voters of `quorum` for their problems, and returns the reports by controller id.

        A standby is left out if it does not respond within `STANDBY_WAIT_MS`. It is not asked at all once the active
        controller has stopped hearing from it, so one that hangs does not delay every call.
        """
        now_ms = max((node.last_heard_ms for node in quorum.nodes), default=0)  # by the active controller's clock
        addresses = {
            address_of(node.host, node.port)
            for node in quorum.nodes
            if node.controller_id != quorum.controller_id
            and node.reachable
            and now_ms - node.last_heard_ms < PROBE_TIMEOUT_MS
        }
        reports: dict[int, ProblemReport] = {}

        async def ask(link: ControllerLink) -> None:
            if (response := await self._describe(link, PROBE_TIMEOUT_MS)) is not None:
                reports[response.controller_id] = response.problems

        probes = [start_awaited(ask(link)) for link in self.known.links if link.address in addresses]
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(STANDBY_WAIT_MS / 1000):
                    await asyncio.gather(*probes)
        finally:
            await end_tasks(*probes)
        return reports

    async def _describe(self, link: ControllerLink, timeout_ms: int) -> DescribeQuorumResponse | None:
        response = await link.ask(self.known.describe_request(with_problems=True), timeout_ms)
        return self.tracker.check_response(link, response)

    async def cluster_id(self, *, expected: str = "") -> str:
        """Returns the id of the cluster that the controllers belong to. Waits for a controller that knows it.

        If they belong to several clusters, the `expected` one is preferred.
        """
        pause_ms = SEARCH_PAUSE_MS
        warn_at_ms = self._clock.monotonic_ms() + WAIT_WARNING_MS
        while (cluster_id := await self._ask_for_cluster_id(expected)) is None:
            if self._clock.monotonic_ms() >= warn_at_ms:
                self.warn_of_waiting("the id of the cluster")
                warn_at_ms = self._clock.monotonic_ms() + WAIT_WARNING_MS
            await asyncio.sleep(jittered(pause_ms) / 1000)
            pause_ms = min(pause_ms + SEARCH_PAUSE_MS // 10, SEARCH_PAUSE_MS_MAX)
        return cluster_id

    async def _ask_for_cluster_id(self, expected: str) -> str | None:
        """Asks all controllers in parallel, and returns an unexpected id only if none has the expected one."""
        other = None
        probes = [start_awaited(link.ask(_CLUSTER_ID_REQUEST, PROBE_TIMEOUT_MS)) for link in self.known.links]
        try:
            for probe in asyncio.as_completed(probes):
                response = await probe
                if response is None or not response.cluster_id:
                    continue
                if expected in ("", response.cluster_id):
                    return response.cluster_id
                other = response.cluster_id
            return other
        finally:
            for task in probes:
                task.cancel()

    async def close(self) -> None:
        """Ends the search for the active controller, and closes all links."""
        await self.tracker.stop()
        await self.known.close()

    def _refusals(self) -> str:
        return "".join(f"; {link.address} says: {link.refusal}" for link in self.known.links if link.refusal)

    def _addresses(self) -> str:
        return ", ".join(self.known.addresses())


def _is_retried(response: CommandResponse) -> bool:
    """Returns True if the command must be sent again, and False if the caller gets this response.

    A client that exceeds its quota gets the response, which tells it how long to wait (KIP-599).
    """
    is_over_quota = response.error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED and response.throttle_time_ms > 0
    return response.error_code in _RETRIED and not is_over_quota


async def _response_of(call: Awaitable[CommandResponse]) -> CommandResponse:
    return await call
