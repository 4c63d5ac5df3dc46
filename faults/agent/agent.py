"""The broker's end of the test kit: it knows the faults, asks the control server about hits, and runs its commands.

It does not know how requests are encoded. A listener passes each one to a `Stream`, together with a `Call`.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from ...proto.errors import KafkaError
from ...transport.cancellation import end_tasks
from ..messages import FLUSH, RELEASE, SET_FAULTS, id_prefix, rule_of
from ..seen_request import KIT_CLIENT_PREFIX, SeenRequest
from .channel import Channel
from .exchange import ActiveFault, Exchange, Stream

logger = logging.getLogger(__name__)

Command = Callable[[dict[str, Any]], Awaitable[Any]]
"""Takes the arguments of `ControlServer.call`, and returns something that JSON can encode."""


class Agent:
    """One for each broker or schema registry that was started with `--testing`. Lives on its event loop."""

    def __init__(self, broker_id: int, control_socket: Path, end_fetches: Callable[[], None]) -> None:
        """`end_fetches` must answer all fetches that are waiting for records."""
        self._end_fetches = end_fetches
        self.broker_id = broker_id
        self.control_socket = control_socket
        self.on_request_ended: Callable[[SeenRequest], None] = lambda request: None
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
        await end_tasks(*self._running, *(each.task for each in self.exchanges.values()))
        await self._channel.stop()

    def ignores(self, client_id: str) -> bool:
        """True for the kit's own clients, whose requests are neither recorded nor hit by faults."""
        return client_id.startswith(KIT_CLIENT_PREFIX)

    def stream(self) -> Stream:
        """Returns a stream for requests that begin and are answered in order, such as those of one connection."""
        return Stream(self)

    def held_requests(self) -> list[SeenRequest]:
        """The requests that a fault keeps waiting now."""
        return [each.request for each in self.exchanges.values() if each.is_held]

    # --- for exchanges ---------------------------------------------------------------------------------------

    def new_request_id(self) -> str:
        return f"{self._id_prefix}{next(self._numbers)}"

    def owns(self, request_id: str) -> bool:
        """True if this process has served the request."""
        return request_id.startswith(self._id_prefix)

    def faults_for(self, request: SeenRequest) -> list[ActiveFault]:
        """The faults that have hits left and match the request."""
        return [each for each in self._armed if each.rule.selector.matches(request)]

    def ask(
        self, request: SeenRequest, faults: list[ActiveFault], after_work: bool
    ) -> asyncio.Future[list[ActiveFault]]:
        """Lets the server count the request and choose among the faults. See `FaultTable.decide`."""
        number = next(self._numbers)
        answer = self._questions[number] = asyncio.get_running_loop().create_future()
        self.send("ask", number, [each.id for each in faults], request, after_work)
        return answer

    # --- messages of the server ------------------------------------------------------------------------------

    def _receive(self, message: list[Any]) -> None:
        match message:
            case ["hits", number, fault_ids]:
                self._answer(number, [self._faults[each] for each in fault_ids])
            case ["call", number, name, arguments] if name in self._own_commands:
                self._own_commands[name](**arguments)
                self.send("done", number, None, None)
            case ["call", number, name, arguments]:
                task = asyncio.create_task(self._run_command(number, name, arguments), name=f"control-{name}")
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
        # Otherwise the next records would pass the new fault, in the response to a fetch that began before it.
        if any(each.id in new and (each.precedes("Fetch") or each.precedes("ShareFetch")) for each in self._armed):
            self._end_fetches()

    def _release(self, request_ids: list[str], drop: bool) -> None:
        for each in request_ids:
            if each in self.exchanges:
                self.exchanges[each].release(drop=drop)

    def _flush(self) -> None:
        for each in self.exchanges.values():
            each.report()

    def _lose_server(self) -> None:
        self._set_faults([])
        for number in tuple(self._questions):
            self._answer(number, [])
