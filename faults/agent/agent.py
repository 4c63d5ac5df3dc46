"""The broker's end of the test kit: it knows the faults, applies them to requests, and runs the server's commands.

It does not know how requests are encoded. A listener passes each one to a `Stream`, together with a `Call`. An
`Exchange` then takes the request through the faults before the work, the work, and the faults after it.

The requests of one stream begin their work in order, so no batch overtakes one that a fault delays. They are also
answered in order. When a fault closes the connection, the responses ahead of it are sent first, and the requests behind
it that have not begun are lost with it.
"""

import asyncio
import itertools
import logging
import os
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

from ...base.background import start_awaited, start_task
from ...proto.errors import KafkaError
from ...proto.kafka_types import ConnectionDropError
from ...transport.cancellation import end_tasks
from ..api_errors import error_in_version
from ..fault_rule import FaultRule
from ..messages import FLUSH, RELEASE, SET_FAULTS, id_prefix, rule_of
from ..seen_request import KIT_CLIENT_PREFIX, Outcome, SeenRequest
from .call import Call
from .channel import Channel

logger = logging.getLogger(__name__)

type Command = Callable[[dict[str, Any]], Awaitable[Any]]
"""Takes the arguments of `ControlServer.call`, and returns something that JSON can encode."""
_OPERATOR_TOOLS: Final = frozenset({"klamm-cli", "klamm-console", "klamm-status"})
"""The client ids of those who look at a test cluster or prepare it. They are not under test."""


class Agent:
    """Applies faults in a broker or registry that was started with `--testing`. Use it only on the event loop."""

    def __init__(self, broker_id: int, control_socket: Path, end_fetches: Callable[[], None]) -> None:
        """Creates the agent. `end_fetches` must answer all fetches that are waiting for records."""
        self._end_fetches = end_fetches
        self.broker_id = broker_id
        self.control_socket = control_socket
        self.on_request_ended: Callable[[SeenRequest], None] = lambda request: None
        self.on_faults: Callable[[list[ActiveFault]], None] = lambda faults: None
        self.commands: dict[str, Command] = {}
        """The commands that the control server can call, by name. If one raises an exception, the caller gets its text.
        """
        self.exchanges: dict[str, Exchange[Any]] = {}
        """The requests that have not ended, by id."""
        self.annotate: Callable[[SeenRequest], SeenRequest] = lambda request: request
        """Adds what the broker knows to a request whose work is done."""
        self._channel = Channel(control_socket, broker_id, self._receive, self._lose_server)
        self.send: Callable[..., None] = self._channel.send
        self._faults: dict[int, ActiveFault] = {}
        self._armed: list[ActiveFault] = []  # those that have hits left
        self._questions: dict[int, asyncio.Future[list[ActiveFault]]] = {}
        self._numbers = itertools.count(1)
        self._id_prefix = id_prefix(broker_id, os.getpid())
        self._running: set[asyncio.Task[None]] = set()
        # These take effect in the order of the messages, so they must not wait for a task.
        self._own_commands: dict[str, Callable[..., None]] = {
            SET_FAULTS: self._set_faults,
            RELEASE: self._release,
            FLUSH: self._flush,
        }

    async def start(self) -> None:
        """Connects to the control server, and returns when the cluster's faults are active here. Call it before the
        listeners start.
        """
        await self._channel.start()

    async def stop(self) -> None:
        """Disconnects from the control server. Call it after the listeners have stopped. Requests that a fault is
        delaying are dropped.
        """
        await end_tasks(*self._running, *(exchange.task for exchange in self.exchanges.values()))
        await self._channel.stop()

    def ignores(self, client_id: str) -> bool:
        """Returns True for the kit's own clients and Klamm's tools, whose requests are neither recorded nor hit by
        faults.
        """
        return client_id.startswith(KIT_CLIENT_PREFIX) or client_id in _OPERATOR_TOOLS

    def stream(self) -> Stream:
        """Returns a stream for requests that begin and are answered in order, such as those of one connection."""
        return Stream(self)

    def held_requests(self) -> list[SeenRequest]:
        """Returns the requests that a fault keeps waiting now."""
        return [exchange.request for exchange in self.exchanges.values() if exchange.is_held]

    # --- for exchanges ---------------------------------------------------------------------------------------

    def new_request_id(self) -> str:
        return f"{self._id_prefix}{next(self._numbers)}"

    def owns(self, request_id: str) -> bool:
        """Returns True if this process has served the request."""
        return request_id.startswith(self._id_prefix)

    def faults_for(self, request: SeenRequest) -> list[ActiveFault]:
        """Returns the faults that have hits left and match the request."""
        return [fault for fault in self._armed if fault.rule.selector.matches(request)]

    def ask(
        self, request: SeenRequest, faults: list[ActiveFault], after_work: bool
    ) -> asyncio.Future[list[ActiveFault]]:
        """Lets the server count the request and choose among the faults. See `FaultTable.decide`."""
        number = next(self._numbers)
        answer = self._questions[number] = asyncio.get_running_loop().create_future()
        self.send("ask", number, [fault.id for fault in faults], request, after_work)
        return answer

    # --- messages of the server ------------------------------------------------------------------------------

    def _receive(self, message: list[Any]) -> None:
        match message:
            case ["hits", number, hits]:
                for fault_id, outage_end in hits:
                    self._faults[fault_id].outage_end = outage_end
                self._answer(number, [self._faults[fault_id] for fault_id, _ in hits])
            case ["call", number, name, arguments] if name in self._own_commands:
                self._own_commands[name](**arguments)
                self.send("done", number, None, None)
            case ["call", number, name, arguments]:
                task = start_task(self._run_command(number, name, arguments), name="control", subject=name)
                self._running.add(task)
                task.add_done_callback(self._running.discard)

    def _answer(self, number: int, hits: list[ActiveFault]) -> None:
        answer = self._questions.pop(number)
        if not answer.done():
            answer.set_result(hits)

    async def _run_command(self, number: int, name: str, arguments: dict[str, Any]) -> None:
        if name not in self.commands:
            self.send("done", number, None, f"there is no command {name!r}")
            return
        try:
            self.send("done", number, await self.commands[name](arguments), None)
        except Exception as error:  # the outermost frame of the task
            if not isinstance(error, KafkaError):
                logger.exception("control_command_failed command=%s", name)
            self.send("done", number, None, str(error) or repr(error))

    def _set_faults(self, faults: list[Any]) -> None:
        """Replaces the faults. For each, `faults` has its id, its rule, and whether it has hits left."""
        old = self._faults
        new = {number: ActiveFault(number, rule_of(rule)) for number, rule, _ in faults if number not in old}
        self._faults = new | {number: old[number] for number, _, _ in faults if number in old}
        self._armed = [self._faults[number] for number, _, is_armed in faults if is_armed]
        for removed in old.keys() - self._faults.keys():
            old[removed].end()
        self.on_faults([self._faults[number] for number, _, _ in faults])
        # Otherwise the next records would pass the new fault, in the response to a fetch that began before it.
        if any(fault.id in new and (fault.precedes("Fetch") or fault.precedes("ShareFetch")) for fault in self._armed):
            self._end_fetches()

    def _release(self, request_ids: list[str], drop: bool) -> None:
        for request_id in request_ids:
            if request_id in self.exchanges:
                self.exchanges[request_id].release(drop=drop)

    def _flush(self) -> None:
        for exchange in self.exchanges.values():
            exchange.report()

    def _lose_server(self) -> None:
        self._set_faults([])
        for number in tuple(self._questions):
            self._answer(number, [])


class ActiveFault:
    """A fault that the control server has not removed yet."""

    def __init__(self, fault_id: int, rule: FaultRule) -> None:
        self.id = fault_id
        self.rule = rule
        self.outage_end: float | None = None  # the server sets it, so that all brokers agree
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def hits_response(self, api: str) -> bool:
        return self.rule.action.hits_response(api)

    def precedes(self, api: str) -> bool:
        """Returns True if it may hit requests of this API before their work."""
        return self.rule.selector.api in (None, api) and not self.hits_response(api)

    def end(self) -> None:
        """Lets all requests continue that this fault is delaying."""
        self.ended.set_result(None)


class _Progress(NamedTuple):
    """The futures that the next request of a stream waits for. A result of False means that the connection is being
    closed.
    """

    begun: asyncio.Future[bool]
    answered: asyncio.Future[bool]


class Stream:
    """The requests of one connection."""

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.last: _Progress | None = None
        self.is_dropped = False  # the broker has closed the connection, not the client
        self.throttle: tuple[ActiveFault, float] | None = None  # no request begins until this time

    def serve[Response](self, request: SeenRequest, call: Call[Response]) -> asyncio.Future[Response]:
        """Records the request, and serves it with the faults that hit it. Cancel the result if the client has left.

        The result raises `ConnectionDropError` if the connection must be closed, and whatever the call raises.
        """
        return Exchange(self, request, call).response


class Exchange[Response]:
    """One request until it ends, which may be after its client has disconnected."""

    def __init__(self, stream: Stream, request: SeenRequest, call: Call[Response]) -> None:
        loop = asyncio.get_running_loop()
        self._stream = stream
        self._agent = stream.agent
        self._call = call
        self._ahead = stream.last
        self._progress = stream.last = _Progress(loop.create_future(), loop.create_future())
        self._work: asyncio.Future[Response] | None = None
        self._released: asyncio.Future[bool] | None = None  # the result is True if the request is dropped
        self._due: list[ActiveFault] = []  # faults for the response, whose nth request has come
        self._reported: SeenRequest | None = None
        self._outcome: Outcome = "unanswered"
        self.is_held = False
        self.request = request if request.id else replace(request, id=self._agent.new_request_id())
        self.response: asyncio.Future[Response] = loop.create_future()
        self.response.add_done_callback(self._cancel_work_if_client_left)
        self.task = start_task(self._run(), name="exchange")
        self._agent.exchanges[self.request.id] = self

    def report(self) -> None:
        """Tells the control server about the request as it is now, unless it knows that."""
        if self._reported is not self.request:
            self._reported = self.request
            self._agent.send("seen", self.request)

    def release(self, *, drop: bool) -> None:
        """Ends a `hold`."""
        if self._released is not None and not self._released.done():
            self._released.set_result(drop)

    async def _run(self) -> None:
        try:
            response = await self._serve()
            if not self.response.done():
                self._outcome = "unanswered" if self.request.acks == 0 else "answered"
                self.response.set_result(response)
                _settle(self._progress.answered, True)
        except Exception as error:  # noqa: BLE001 - the listener decides what it means
            await self._close_connection(error)
        finally:
            self.response.cancel()
            for future in self._progress:
                _settle(future, False)
            answered = time.monotonic() if self._outcome == "answered" else None
            self.request = replace(self.request, outcome=self._outcome, answered=answered)
            self.report()
            del self._agent.exchanges[self.request.id]
            self._agent.on_request_ended(self.request)

    async def _serve(self) -> Response:
        if self._ahead is not None and not await self._ahead.begun:
            raise self._lose("request_lost")
        if self._stream.throttle is not None:
            await self._wait(*self._stream.throttle)
        refusal = None
        for fault in await self._hits_before_work():
            refusal = await self._before_work(fault)
        try:
            response = await self._do_work(refusal)
            self.request = self._agent.annotate(self._call.describe(self.request, response))
        finally:
            if refusal is not None:
                self._reach(refusal)
        done_at = time.monotonic()
        if self._ahead is not None and not await self._ahead.answered:
            raise self._lose("response_lost" if self._stream.is_dropped else "unanswered")
        if not self.response.done():
            for fault in await self._hits_after_work(was_refused=refusal is not None):
                response = await self._after_work(fault, response, done_at)
        return response

    async def _hits_before_work(self) -> list[ActiveFault]:
        """Returns the faults that hit the request before its work.

        A fault that waits for the nth response counts the request now too, because it may never get a response.
        """
        api = self.request.api
        faults = [fault for fault in self._faults() if fault.rule.selector.nth > 1 or not fault.hits_response(api)]
        chosen = await self._agent.ask(self.request, faults, after_work=False) if faults else []
        self._due = [fault for fault in chosen if fault.hits_response(api)]
        return self._noted([fault for fault in chosen if fault not in self._due])

    async def _hits_after_work(self, *, was_refused: bool) -> list[ActiveFault]:
        """Returns the faults that hit the response.

        The error of one fault must reach the client, so another one may only slow it down.
        """
        faults = [
            fault
            for fault in self._faults()
            if fault.hits_response(self.request.api)
            and (fault.rule.selector.nth == 1 or fault in self._due)
            and (fault.rule.action.only_slows or not was_refused)
        ]
        return self._noted(await self._agent.ask(self.request, faults, after_work=True) if faults else [])

    def _faults(self) -> list[ActiveFault]:
        faults = self._agent.faults_for(self.request)
        return [fault for fault in faults if fault.rule.action.kind != "error" or self._can_fail(fault)]

    def _can_fail(self, fault: ActiveFault) -> bool:
        rule = self._error_rule(fault)
        return rule.action.error is not None and self._call.can_fail(rule)

    def _error_rule(self, fault: ActiveFault) -> FaultRule:
        """Returns the fault's rule, with the error as this version of the request knows it."""
        rule = fault.rule
        request = self.request
        error = error_in_version(rule.action.error or "", request.api, request.version)
        return rule if error == rule.action.error else replace(rule, action=replace(rule.action, error=error))

    def _noted(self, hits: list[ActiveFault]) -> list[ActiveFault]:
        if hits:
            names = (self.request.fault, *(fault.rule.action.as_code() for fault in hits))
            self.request = replace(self.request, fault=", ".join(filter(None, names)))
        return hits

    async def _do_work(self, refusal: ActiveFault | None) -> Response:
        work: Awaitable[Response] = (
            self._call.start() if refusal is None else self._call.refuse(self._error_rule(refusal))
        )
        self._work = start_awaited(work)
        _settle(self._progress.begun, True)
        if not self._work.done():
            if not self.request.is_routine:
                self.report()  # the broker may be killed before the work is done
            if self.response.cancelled():
                asyncio.get_running_loop().call_soon(self._cancel_work_if_client_left, self.response)
        return await self._work

    def _cancel_work_if_client_left(self, response: asyncio.Future[Response]) -> None:
        """Cancels the work if the client has disconnected, as any broker does.

        There are two exceptions: a `late` request must be carried out, and the offsets of appended batches must be
        recorded.
        """
        is_needed = self.request.fault is not None or self.request.api == "Produce"
        if response.cancelled() and self._work is not None and not is_needed:
            self._work.cancel()

    # --- the actions -----------------------------------------------------------------------------------------

    async def _before_work(self, fault: ActiveFault) -> ActiveFault | None:
        """Applies the faults that come before the work. Returns the fault whose error replaces the work, if any."""
        action = fault.rule.action
        if action.kind == "error":
            self.request = replace(self.request, error=action.error)  # with acks=0 there is no response that says so
            return fault
        self._reach(fault)
        if action.kind == "delay":
            await self._wait(fault, self.request.began + (action.seconds or 0))
        elif action.kind == "outage":
            await self._wait(fault, fault.outage_end, self.response)
            if self.response.cancelled():  # a broker that is away never sees a request that its client has given up
                raise self._lose("request_lost")
        elif action.kind == "late":
            await self._close_connection(self._lose("unanswered"))
            await self._wait(fault, time.monotonic() + (action.seconds or 0))
        elif action.kind == "lose_request" or await self._is_dropped_after_hold(fault):
            raise self._lose("request_lost")
        return None

    async def _after_work(self, fault: ActiveFault, response: Response, done_at: float) -> Response:
        action = fault.rule.action
        self._reach(fault)
        if action.kind == "error":
            response = self._call.with_error(response, self._error_rule(fault))
            self.request = self._call.describe(self.request, response)
        elif action.kind == "throttle":
            self._stream.throttle = fault, time.monotonic() + (action.seconds or 0)
            response = self._call.with_throttle(response, round(1000 * (action.seconds or 0)))
        elif action.kind == "delay":
            await self._wait(fault, done_at + (action.seconds or 0))
        elif action.kind == "no_response":
            await self._wait(fault, None, self.response)
            raise self._lose("response_lost")
        elif action.kind == "lose_response" or await self._is_dropped_after_hold(fault):
            raise self._lose("response_lost")
        return response

    def _reach(self, fault: ActiveFault) -> None:
        self._reported = self.request
        self._agent.send("reached", fault.id, self.request)

    async def _is_dropped_after_hold(self, fault: ActiveFault) -> bool:
        released = self._released = asyncio.get_running_loop().create_future()
        await self._wait(fault, None, released)
        return released.done() and released.result()

    async def _wait(self, fault: ActiveFault, until: float | None, *others: asyncio.Future[Any]) -> None:
        """Waits until this time, or until the fault is removed or one of the others is done."""
        seconds = None if until is None else until - time.monotonic()
        if seconds is None or seconds > 0:
            self.is_held = True
            await asyncio.wait((fault.ended, *others), timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
            self.is_held = False

    def _lose(self, outcome: Outcome) -> ConnectionDropError:
        self._outcome = outcome
        return ConnectionDropError(f"a test has aimed {self.request.fault or 'a fault'} at it")

    async def _close_connection(self, error: Exception) -> None:
        _settle(self._progress.begun, False)
        if self._ahead is not None:
            await self._ahead.answered
        if not self.response.done():
            self._stream.is_dropped = True
            self.response.set_exception(error)
        _settle(self._progress.answered, False)


def _settle(step: asyncio.Future[bool], goes_on: bool) -> None:
    if not step.done():
        step.set_result(goes_on)
