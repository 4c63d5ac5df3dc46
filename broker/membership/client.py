"""A broker's client for the controllers: finds the active one, keeps one channel to each, and retries commands.

A command is sent again under the same request id until it is answered. So it is carried out only once, however often
the active controller changes or a response is lost. To find the active controller, the client asks all controllers
whether they are active. A broken stream starts a new search at once, so that the session, the metadata stream and the
commands in progress move to the next active controller together.
"""

from __future__ import annotations

import asyncio
import logging
import random
import uuid
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeVar

import grpc
import grpc.aio

from ...cluster.clock import Clock
from ...proto.command_pb2 import Command, CommandResponse
from ...proto.controller_pb2 import DescribeQuorumRequest, DescribeQuorumResponse
from ...proto.controller_pb2_grpc import ControllerStub
from ...proto.errors import ErrorCode, NodeNotReadyError, RetriableError
from ...proto.identifiers import NONE_ID, ControllerEpoch, NodeId
from ...proto.metadata_pb2 import MetadataPosition
from ...transport.background import keep_running, start_awaited
from ...transport.backoff import Backoff
from ...transport.cancellation import end_tasks
from ...transport.channels import address_of, controller_channel
from ...transport.node_network import TCP, NodeNetwork
from ...transport.timeouts import GrowingTimeouts

if TYPE_CHECKING:
    from ...proto.controller_pb2_grpc import ControllerAsyncStub  # exists only for type checkers

logger = logging.getLogger(__name__)

T = TypeVar("T")

SEARCH_ROUND_MS: Final = 300
"""How long a round of the search waits for a controller that may hang. A later response counts in a later round."""
NEWER_CLAIM_WAIT_MS: Final = 100
"""How long to wait for a claim to a newer epoch, once the newest known one is claimed. It must be short: after losing
its connection, a broker is fenced unless it is back within the controllers' `broker.crash.grace.ms`."""
SEARCH_PAUSE_MS: Final = 40
SEARCH_PAUSE_MS_MAX: Final = 400
SEARCH_ROUNDS_FAST: Final = 25  # an election is over before that many rounds
FIRST_SEARCH_PAUSE_MS: Final = 12
FIRST_SEARCH_ROUNDS: Final = 20
"""Nodes on one machine often start together, and a test waits for them. So the first search begins with more rounds."""
RETRY_PAUSE_MS: Final = 20
RETRY_PAUSE_MS_MAX: Final = 400
ATTEMPT_TIMEOUT_MS: Final = 3_000
"""At first; it grows."""
WAIT_WARNING_MS: Final = 30_000
"""How often a starting broker logs that it waits for the controllers. It never gives up, because that would also end
the controller in its process, which the others may need for a majority."""
CONTROLLERS_BEHIND: Final = "the controllers lack metadata that a broker has seen; stop them, and run `klamm recover`"
_START_CONTROLLERS: Final = (
    "start a majority of the controllers (`klamm recover` if their data is lost), read their logs, or correct "
    "controller.quorum.bootstrap.servers"
)
_WHO_IS_ACTIVE: Final = DescribeQuorumRequest(without_problems=True)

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


def _is_retried(response: CommandResponse) -> bool:
    """Returns True if the command must be sent again, and False if the client gets this response.

    One that exceeds its quota is told how long to wait (KIP-599).
    """
    is_over_quota = response.error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED and response.throttle_time_ms > 0
    return response.error_code in _RETRIED and not is_over_quota


class ControllerReplacedError(RetriableError):
    """The controller that was in use is no longer the active one, as far as this broker knows."""

    error_code = ErrorCode.NOT_CONTROLLER


class ControllerLink:
    """The channel to one controller."""

    def __init__(self, host: str, port: int, network: NodeNetwork = TCP) -> None:
        self.address: Final = address_of(host, port)
        self._channel = controller_channel(self.address, network)
        self.stub: Final[ControllerAsyncStub] = ControllerStub(self._channel)
        self.refusal = ""  # why this controller does not talk to this broker
        self.round_trip_ms = 0  # of the last question that it has answered

    async def close(self) -> None:
        """Closes the channel, and cancels all calls in progress."""
        await self._channel.close()


@dataclass(frozen=True, eq=False, slots=True)
class ActiveController:
    """The active controller of one epoch. Instances are compared by identity."""

    controller_id: NodeId
    controller_epoch: ControllerEpoch
    link: ControllerLink


_Probes = dict[ControllerLink, asyncio.Task[DescribeQuorumResponse | None]]


class ControllerClient:
    """Sends commands to the active controller, and finds it. Lives on one event loop."""

    def __init__(
        self,
        bootstrap: Sequence[tuple[str, int]],
        clock: Clock,
        network: NodeNetwork = TCP,
        broker_id: int = NONE_ID,
        *,
        on_behind: Callable[[], None] = lambda: None,
    ) -> None:
        self._clock = clock
        self._network = network
        self._links = {
            address: ControllerLink(*address, network) for address in dict.fromkeys(map(tuple_of, bootstrap))
        }
        self._active: ActiveController | None = None
        self._epoch_seen = 0
        self._changed = asyncio.Event()
        self._search: asyncio.Task[None] | None = None
        self._timeouts = GrowingTimeouts()
        self._closed = False
        self.cluster_id_expected = ""
        """Set it once the cluster of this broker is known: controllers of others are ignored from then on. One that was
        formatted as new by mistake leads a cluster of its own, perhaps at an address that brokers know."""
        self.seen = MetadataPosition()
        """How far this broker has seen the metadata. Controllers that have less are refused (rule 43)."""
        self._on_behind = on_behind
        """Called when `are_controllers_behind` becomes True."""
        self._broker_id = broker_id
        self._behind: ControllerLink | None = None

    @property
    def controller_epoch(self) -> int:
        """The highest epoch of an active controller that was found; 0 before the first."""
        return self._epoch_seen

    @property
    def are_controllers_behind(self) -> bool:
        """True since a controller has said so, until there is an active one again."""
        return self._behind is not None

    async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
        """Asks the active controller to carry out a command exactly once.

        Gives up after `timeout_ms` and returns REQUEST_TIMED_OUT: it is then unknown whether the command took effect.
        Any other error is the controllers' own answer.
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
                    f"({self._addresses()}){f'; {CONTROLLERS_BEHIND}' if self._behind else ''}",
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

    def warn_of_waiting(self, awaited: str) -> None:
        """Logs what the broker needs from the controllers before it can start, and what the operator can do."""
        action = CONTROLLERS_BEHIND if self.are_controllers_behind else _START_CONTROLLERS
        logger.warning(
            "waiting_for_controllers awaited=%r addresses=%s action=%s%s",
            awaited,
            self._addresses(),
            action,
            self._refusals(),
        )

    async def _attempt(self, command: Command, timeout_ms: int) -> CommandResponse | None:
        """Sends the command to the current active controller. Returns None if there was no answer."""
        try:
            active = await self.active(timeout_ms=timeout_ms)
        except NodeNotReadyError:
            return None
        try:
            with self._timeouts.attempt((active.link, command.WhichOneof("command")), ATTEMPT_TIMEOUT_MS) as attempt:
                call = active.link.stub.Submit(command, timeout=min(timeout_ms, attempt.timeout_ms) / 1000)
                response = await self.while_active(active, _call(call))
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
                self.report_failure(active, f"submit: {error.code().name}")
            else:
                self.suspect(active)  # it may be busy, or only this call failed: keep its other streams
            return None
        if response.error_code == ErrorCode.NOT_CONTROLLER:
            self.report_failure(active, "it is not the active controller")
        return response

    async def describe_quorum(self, *, timeout_ms: int = 1_000) -> DescribeQuorumResponse | None:
        """Returns the state of the quorum according to the active controller, or else to any other.

        None if none answers.
        """
        active = self._active
        links = [active.link] if active is not None else [*filter(None, (self._behind,))]
        links += [link for link in self._links.values() if link not in links]
        for link in links:
            response = await self._ask(link, timeout_ms, with_problems=True)
            if response is not None:
                return response
        return None

    async def cluster_id(self, *, expected: str = "") -> str:
        """Returns the id of the cluster that the controllers belong to. Waits for a controller that knows it.

        If they belong to several, it is the `expected` one.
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
        """Asks all controllers in parallel, and returns the first id. Another than the expected one must wait."""
        other = None
        probes = [start_awaited(self._probe(link, ATTEMPT_TIMEOUT_MS)) for link in self._links.values()]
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

    async def active(self, *, timeout_ms: int | None = None) -> ActiveController:
        """Returns the active controller. Waits for one if there is none.

        :raises NodeNotReadyError: none was found in time
        """
        try:
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                while self._active is None:
                    self._start_search()
                    await self._changed.wait()
                return self._active
        except TimeoutError:
            raise NodeNotReadyError(
                f"no active controller found within {timeout_ms} ms ({self._addresses()})"
            ) from None

    def report_failure(self, active: ActiveController, reason: str) -> None:
        """Forgets `active`, which has failed or said that it is not active. Searches for the next active controller."""
        if self._active is not active or self._closed:
            return
        logger.info(
            "controller_lost controller=%d epoch=%d address=%s reason=%s",
            active.controller_id,
            active.controller_epoch,
            active.link.address,
            reason,
        )
        self._active = None
        self._wake()
        self._start_search()

    def search_again(self, reason: str) -> None:
        """Looks for the active controller again.

        Call this when `seen` has changed, because the controller may then have to be refused.
        """
        if self._active is not None:
            self.report_failure(self._active, reason)

    def suspect(self, active: ActiveController) -> None:
        """Starts a search for another controller, because `active` has been silent for a while.

        Asks whether another controller is active.

        If none is, this one may only be busy, and its streams stay open: closing them would make things worse.
        """
        if self._active is active:
            self._start_search()

    async def while_active(self, active: ActiveController, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` and returns its result. Cancels it if `active` is no longer the active controller.

        :raises ControllerReplacedError: the work was cancelled
        """
        task: asyncio.Task[T] = start_awaited(work)
        replaced = start_awaited(self._replaced(active))
        try:
            await asyncio.wait({task, replaced}, return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
            raise ControllerReplacedError(f"controller {active.controller_id} is no longer the active one")
        finally:
            replaced.cancel()
            await end_tasks(task)

    async def close(self) -> None:
        """Closes all channels."""
        self._closed = True
        if self._search is not None:
            await end_tasks(self._search)
        for link in self._links.values():
            await link.close()

    async def _replaced(self, active: ActiveController) -> None:
        while self._active is active:
            await self._changed.wait()

    def _wake(self) -> None:
        self._changed.set()
        self._changed.clear()

    def _start_search(self) -> None:
        if (self._search is None or self._search.done()) and not self._closed:
            self._search = keep_running(self._find_active, name="find-active-controller")

    async def _find_active(self) -> None:
        rounds = -FIRST_SEARCH_ROUNDS if self._network.socket_dir is not None and not self._epoch_seen else 0
        probes: _Probes = {}
        try:
            while (discovered := await self._ask_all(probes)) is None:
                rounds += 1
                pause_ms = min(SEARCH_PAUSE_MS * (1 + max(0, rounds - SEARCH_ROUNDS_FAST)), SEARCH_PAUSE_MS_MAX)
                await asyncio.sleep(jittered(pause_ms if rounds > 0 else FIRST_SEARCH_PAUSE_MS) / 1000)
        finally:
            for probe in probes.values():
                probe.cancel()
        current = self._active  # not None if it was only suspected
        if current is not None and current.controller_epoch >= discovered.controller_epoch:
            return
        self._active = discovered
        self._behind = None
        self._epoch_seen = max(self._epoch_seen, discovered.controller_epoch)
        logger.info(
            "controller_found controller=%d epoch=%d address=%s",
            discovered.controller_id,
            discovered.controller_epoch,
            discovered.link.address,
        )
        self._wake()

    async def _ask_all(self, probes: _Probes) -> ActiveController | None:
        """Asks all controllers in parallel which of them is active. `probes` keeps the questions that are still open.

        A controller that claims a newer epoch than any known so far wins at once. Otherwise the newest claim wins when
        all have answered, because a controller that was cut off may not know yet that it was replaced. If the newest
        known epoch is claimed, the wait is short: that controller is probably still active, and another one may hang.
        """
        best: ActiveController | None = None
        for link in self._links.values():
            if link not in probes and not self._network.lacks_socket(link.address):
                probes[link] = start_awaited(self._ask(link, ATTEMPT_TIMEOUT_MS))
        now_s = asyncio.get_running_loop().time
        ends_s = now_s() + SEARCH_ROUND_MS / 1000
        while probes and (best is None or best.controller_epoch <= self._epoch_seen):
            is_known = best is not None and best.controller_epoch == self._epoch_seen
            wait_s = NEWER_CLAIM_WAIT_MS / 1000 if is_known else max(0.0, ends_s - now_s())
            if not (await asyncio.wait(probes.values(), timeout=wait_s, return_when=asyncio.FIRST_COMPLETED))[0]:
                break
            for link in [link for link, probe in probes.items() if probe.done()]:
                response = probes.pop(link).result()
                if response is None:
                    continue
                self.learn((node.host, node.port) for node in response.nodes)
                if not response.ready or response.active_controller_id != response.controller_id:
                    continue
                if best is None or response.controller_epoch > best.controller_epoch:
                    best = ActiveController(
                        NodeId(response.controller_id), ControllerEpoch(response.controller_epoch), link
                    )
        return best

    async def _ask(
        self, link: ControllerLink, timeout_ms: int, *, with_problems: bool = False
    ) -> DescribeQuorumResponse | None:
        """Returns the answer of a controller, or None if there is none, or if it belongs to another cluster."""
        seen = self.seen if self.seen.end_offset else None
        request = DescribeQuorumRequest(without_problems=not with_problems, broker_id=self._broker_id, seen=seen)
        response = await self._probe(link, timeout_ms, request)
        if response is None or (response.cluster_id and self.cluster_id_expected not in ("", response.cluster_id)):
            return None
        if response.is_behind and self._active is None:
            if self._behind is None:
                logger.error("controllers_behind address=%s action=%s", link.address, CONTROLLERS_BEHIND)
                self._on_behind()
            self._behind = link
        return response

    async def _probe(
        self, link: ControllerLink, timeout_ms: int, request: DescribeQuorumRequest = _WHO_IS_ACTIVE
    ) -> DescribeQuorumResponse | None:
        """Asks one controller to describe the quorum.

        `timeout_ms` grows if this controller is known to be slow, or keeps missing it.
        """
        try:
            with self._timeouts.attempt((link, timeout_ms), max(timeout_ms, 2 * link.round_trip_ms)) as attempt:
                response = await link.stub.DescribeQuorum(request, timeout=attempt.timeout_ms / 1000)
            link.round_trip_ms = attempt.took_ms()
            return response
        except grpc.aio.AioRpcError as error:
            logger.debug("controller_probe_failed address=%s error=%s", link.address, error.code().name)
            if error.code() is grpc.StatusCode.PERMISSION_DENIED:
                link.refusal = error.details() or ""
            return None

    def learn(self, addresses: Iterable[tuple[str, int]]) -> None:
        """Notes where controllers are, so that this broker finds them when the active one is gone."""
        for address in addresses:
            if address[0] and address[1] and address not in self._links:
                self._links[address] = ControllerLink(*address, self._network)

    def addresses(self) -> list[str]:
        """Returns the addresses of the known controllers. Other threads may call this."""
        return [link.address for link in self._links.copy().values()]

    def _refusals(self) -> str:
        return "".join(f"; {link.address} says: {link.refusal}" for link in self._links.values() if link.refusal)

    def _addresses(self) -> str:
        return ", ".join(self.addresses())


def tuple_of(address: tuple[str, int]) -> tuple[str, int]:
    """Returns the address as a plain tuple, so that it is the same dictionary key as a named tuple's."""
    return (address[0], address[1])


def jittered(milliseconds: float) -> int:
    """Returns a random time of 0.7 to 1.3 times as long, so that brokers do not retry in step."""
    return max(1, int(milliseconds * random.uniform(0.7, 1.3)))


async def _call(call: grpc.aio.UnaryUnaryCall[Any, T]) -> T:
    return await call
