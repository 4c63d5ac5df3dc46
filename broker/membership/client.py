"""A broker's client for the controllers: finds the active one, keeps one channel to each, and retries commands.

A command is sent again under the same request id until it is answered. So it is carried out only once, however often
the active controller changes or a response is lost. To find the active controller, the client asks all controllers
whether they are active. A broken stream starts a new search at once, so that the session, the metadata stream and the
commands in progress move to the next active controller together.

While the active controller does not answer, the metadata comes from a standby that has newer records. That never counts
as contact with the active controller, because the standby may be cut off too. While it sends heartbeats, the broker
also asks each standby once a second, so that the controllers know which of them hears the most brokers (rule 52).
"""

from __future__ import annotations

import asyncio
import logging
import random
import uuid
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, TypeVar

import grpc
import grpc.aio

from ...cluster.clock import Clock
from ...proto.command_pb2 import Command, CommandResponse
from ...proto.controller_pb2 import DescribeQuorumRequest, DescribeQuorumResponse, QuorumNode
from ...proto.errors import ErrorCode, NodeNotReadyError, RetriableError
from ...proto.identifiers import NONE_ID, ControllerEpoch, NodeId
from ...proto.metadata_pb2 import MetadataPosition
from ...transport.background import keep_running, start_awaited
from ...transport.backoff import Backoff
from ...transport.cancellation import end_tasks
from ...transport.node_network import TCP, NodeNetwork
from ...transport.timeouts import GrowingTimeouts
from .controller_link import ControllerLink

logger = logging.getLogger(__name__)

T = TypeVar("T")

SEARCH_ROUND_MS: Final = 300
"""How long a round of the search waits for a controller that may hang. A later response counts in a later round."""
NEWER_CLAIM_WAIT_MS: Final = 100
"""How long to wait for a claim to a newer epoch, once the newest known one is claimed. It must be short: after losing
its connection, a broker has only the rest of its session to come back."""
SEARCH_PAUSE_MS: Final = 40
SEARCH_PAUSE_MS_MAX: Final = 400
SEARCH_ROUNDS_FAST: Final = 25  # an election is over before that many rounds
FIRST_SEARCH_PAUSE_MS: Final = 12
FIRST_SEARCH_ROUNDS: Final = 20
"""Nodes on one machine often start together, and a test waits for them. So the first search begins with more rounds."""
STANDBY_INTERVAL_MS: Final = 1_000
"""How often a broker asks each standby. It must be at most half of `WINDOW_MS_MIN` in controller/contacts.py."""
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


@dataclass(frozen=True, eq=False, slots=True)
class ActiveController:
    """The active controller of one epoch. Instances are compared by identity."""

    controller_id: NodeId
    controller_epoch: ControllerEpoch
    link: ControllerLink


@dataclass(frozen=True, eq=False, slots=True)
class Standby:
    """A controller that is not active, but has newer metadata than this broker. Instances are compared by identity."""

    controller_id: NodeId
    link: ControllerLink


MetadataSource = ActiveController | Standby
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
        self._standby: Standby | None = None  # the source of the metadata, only during a search
        self._moved_at: dict[ControllerLink, int] = {}  # the offset at which the metadata stream last moved there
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
        self.voters: Mapping[int, str] = {}
        """The addresses of the controllers that vote, by their ids, as a controller has last told them."""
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

        The others are asked together, if the active one has not answered within `timeout_ms`. Returns None if none
        answers.
        """
        preferred = self._behind if self._active is None else self._active.link
        probes: _Probes = {}
        try:
            if preferred is not None:
                first = probes[preferred] = start_awaited(self._describe(preferred, timeout_ms))
                await asyncio.wait({first}, timeout=timeout_ms / 1000)
                if first.done() and first.result() is not None:
                    return first.result()
            for link in self._links.values():
                if link is not preferred:
                    probes[link] = start_awaited(self._describe(link, timeout_ms))
            for probe in asyncio.as_completed(probes.values()):
                if (response := await probe) is not None:
                    return response
            return None
        finally:
            await end_tasks(*probes.values())

    async def _describe(self, link: ControllerLink, timeout_ms: int) -> DescribeQuorumResponse | None:
        return self._checked(link, await link.ask(self._question(with_problems=True), timeout_ms))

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
        probes = [start_awaited(link.ask(_WHO_IS_ACTIVE, ATTEMPT_TIMEOUT_MS)) for link in self._links.values()]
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

    async def metadata_source(self) -> MetadataSource:
        """Returns the controller from which to read the metadata. Waits for one if there is none."""
        while (source := self._standby or self._active) is None:
            self._start_search()
            await self._changed.wait()
        return source

    def source_failed(self, source: MetadataSource, reason: str) -> None:
        """Forgets a controller whose metadata stream has failed."""
        if isinstance(source, ActiveController):
            self.report_failure(source, reason)
        elif self._standby is source:
            self._use_standby(None)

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
        self._moved_at.clear()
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

        This one may only be busy, and closing its streams would then make things worse. So they stay open unless
        another controller is active, or this one answers sooner on a new connection.
        """
        if self._active is active:
            active.link.suspect()
            self._start_search()

    async def while_active(self, active: ActiveController, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` and returns its result. Cancels it if `active` is no longer the active controller.

        :raises ControllerReplacedError: the work was cancelled
        """
        return await self._while(lambda: self._active, active, work)

    async def while_source(self, source: MetadataSource, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` like `while_active`, as long as `source` is the controller from which to read the metadata."""
        return await self._while(lambda: self._standby or self._active, source, work)

    async def _while(
        self, current: Callable[[], MetadataSource | None], controller: MetadataSource, work: Coroutine[Any, Any, T]
    ) -> T:
        task: asyncio.Task[T] = start_awaited(work)
        replaced = start_awaited(self._replaced(current, controller))
        try:
            await asyncio.wait({task, replaced}, return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
            raise ControllerReplacedError(f"controller {controller.controller_id} is no longer in use")
        finally:
            replaced.cancel()
            await end_tasks(task)

    async def close(self) -> None:
        """Closes all channels."""
        self._closed = True
        await end_tasks(self._search)
        for link in self._links.values():
            await link.close()

    async def _replaced(self, current: Callable[[], MetadataSource | None], controller: MetadataSource) -> None:
        while current() is controller:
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
        self._use_standby(None)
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

    async def greet_standbys(self) -> None:
        """Lets the standbys hear this broker, until it is cancelled. During a search they do so anyway.

        Run it only while heartbeats are sent. Otherwise each standby would hear more brokers than the active
        controller, and the role would go round in a circle (rule 52).
        """
        if self._network.socket_dir is not None:  # on one machine, no link can break
            return
        probes: _Probes = {}
        try:
            while True:
                await asyncio.sleep(STANDBY_INTERVAL_MS / 1000)
                for link in [link for link, probe in probes.items() if probe.done()]:
                    probes.pop(link).result()
                active = self._active
                if active is not None and self._search is not None and self._search.done():
                    self._start_probes(probes, (link for link in self._links.values() if link is not active.link))
        finally:
            await end_tasks(*probes.values())

    def _start_probes(self, probes: _Probes, links: Iterable[ControllerLink]) -> None:
        for link in links:
            if link not in probes and not self._network.lacks_socket(link.address):
                probes[link] = start_awaited(self._ask(link))

    async def _ask_all(self, probes: _Probes) -> ActiveController | None:
        """Asks all controllers in parallel which of them is active. `probes` keeps the questions that are still open.

        A controller that claims a newer epoch than any known so far wins at once. Otherwise the newest claim wins when
        all have answered, because a controller that was cut off may not know yet that it was replaced. If the newest
        known epoch is claimed, the wait is short: that controller is probably still active, and another one may hang.
        While there is no active controller, no round waits for one that is known to be silent.
        """
        best: ActiveController | None = None
        standbys: dict[Standby, int] = {}  # with the end offsets of their metadata
        self._start_probes(probes, self._links.values())
        now_s = asyncio.get_running_loop().time
        ends_s = now_s() + SEARCH_ROUND_MS / 1000
        while probes and (best is None or best.controller_epoch <= self._epoch_seen):
            is_known = best is not None and best.controller_epoch == self._epoch_seen
            wait_s = NEWER_CLAIM_WAIT_MS / 1000 if is_known else max(0.0, ends_s - now_s())
            if self._active is None and all(link.is_silent for link in probes):
                wait_s = 0.0
            if not (await asyncio.wait(probes.values(), timeout=wait_s, return_when=asyncio.FIRST_COMPLETED))[0]:
                break
            for link in [link for link, probe in probes.items() if probe.done()]:
                response = probes.pop(link).result()
                if response is None:
                    continue
                self.learn(response.nodes)
                if not response.ready:
                    continue
                controller_id = NodeId(response.controller_id)
                if response.active_controller_id != controller_id:
                    standbys[Standby(controller_id, link)] = response.metadata_end_offset
                elif best is None or response.controller_epoch > best.controller_epoch:
                    best = ActiveController(controller_id, ControllerEpoch(response.controller_epoch), link)
        if best is None:
            self._choose_standby(standbys)
        return best

    def _choose_standby(self, end_offsets: dict[Standby, int]) -> None:
        """Moves the metadata stream to the standby with the newest records, if this broker lacks some of them.

        The standbys are `ready`: each follows a leader, and has all that this broker has seen (rule 43).
        """
        if not self.seen.end_offset or self.seen.logs_are_ahead:
            return
        for standby in sorted(end_offsets, key=end_offsets.__getitem__, reverse=True):
            is_in_use = self._standby is not None and self._standby.link is standby.link
            if is_in_use or end_offsets[standby] <= self.seen.end_offset:
                return
            if self._take_move(standby.link):
                self._use_standby(standby)
                return

    def _use_standby(self, standby: Standby | None) -> None:
        if standby is self._standby:
            return
        if standby is not None:
            logger.info("metadata_from_standby controller=%d address=%s", standby.controller_id, standby.link.address)
        self._standby = standby
        self._wake()

    def _take_move(self, link: ControllerLink) -> bool:
        """Returns True if the metadata stream may move to a link, which it may do once at each offset.

        On a narrow link, responses are late because a snapshot is on its way. Each move would begin it again.
        """
        if self._moved_at.get(link) == self.seen.end_offset:
            return False
        self._moved_at[link] = self.seen.end_offset
        return True

    def _accept_connection(self, link: ControllerLink, response: DescribeQuorumResponse) -> bool:
        """Decides whether a new connection replaces a silent one. If so, the streams on that one begin again."""
        source = self._standby or self._active
        may_be_loading = (
            source is not None and source.link is link and response.metadata_end_offset > self.seen.end_offset
        )
        if may_be_loading and not self._take_move(link):
            return False
        if self._active is not None and self._active.link is link:
            self._active = replace(self._active)
        if self._standby is not None and self._standby.link is link:
            self._standby = replace(self._standby)
        self._wake()
        return True

    async def _ask(self, link: ControllerLink) -> DescribeQuorumResponse | None:
        """Asks a controller who is active. Returns None if it does not answer, or belongs to another cluster."""
        accept = partial(self._accept_connection, link)
        return self._checked(link, await link.ask_or_reconnect(self._question(), ATTEMPT_TIMEOUT_MS, accept))

    def _question(self, *, with_problems: bool = False) -> DescribeQuorumRequest:
        seen = self.seen if self.seen.end_offset else None
        return DescribeQuorumRequest(without_problems=not with_problems, broker_id=self._broker_id, seen=seen)

    def _checked(self, link: ControllerLink, response: DescribeQuorumResponse | None) -> DescribeQuorumResponse | None:
        """Drops a response from another cluster, and notes one which says that the controllers are behind."""
        if response is None or (response.cluster_id and self.cluster_id_expected not in ("", response.cluster_id)):
            return None
        if response.is_behind and self._active is None:
            if self._behind is None:
                logger.error("controllers_behind address=%s action=%s", link.address, CONTROLLERS_BEHIND)
                self._on_behind()
            self._behind = link
        return response

    def learn(self, voters: Sequence[QuorumNode]) -> None:
        """Notes where controllers are, so that this broker finds them when the active one is gone."""
        addresses = {voter.controller_id: (voter.host, voter.port) for voter in voters if voter.host and voter.port}
        for address in addresses.values():
            if address not in self._links:
                self._links[address] = ControllerLink(*address, self._network)
        if addresses:
            self.voters = {voter: self._links[address].address for voter, address in addresses.items()}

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
