"""Sends the requests of replicas to the controllers: many in one command, one command at a time, until it is answered.

A retry has the same bytes and the same request id, so all attempts have one outcome: an attempt that seemed lost cannot
be carried out after another was refused (rule 9). Requests that come in the meantime go into the next command.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import partial
from itertools import islice
from random import Random
from typing import Final, Protocol

from ....base.backoff import Backoff, equal_jitter
from ....proto.command_pb2 import Command, CommandResponse
from ....proto.errors import ErrorCode
from ....proto.identifiers import BrokerEpoch

logger = logging.getLogger(__name__)

type Submit = Callable[[Command], Awaitable[CommandResponse]]

_REPLICAS_MAX: Final = 250
"""Replicas of one command: it is built, and its answer applied, without a pause."""
_RETRY_MS: Final = 20
_RETRY_MS_MAX: Final = 1_000


class CommandKind[T: Hashable](Protocol):
    """How one kind of command is built, and what its answer means."""

    def build(self, replicas: Sequence[T], broker_epoch: BrokerEpoch) -> tuple[Command, list[object]]:
        """Returns a command for those that still need one, without a request id; and what to pass to `answered`."""

    def answered(self, asked: list[object], response: CommandResponse) -> list[T]:
        """Applies the answer; returns those that must ask again."""


class CommandSender[T: Hashable]:
    """One for each kind of command."""

    def __init__(
        self, kind: CommandKind[T], *, submit: Submit, broker_epoch: Callable[[], BrokerEpoch], random: Random
    ) -> None:
        self._kind = kind
        self._submit = submit
        self._broker_epoch = broker_epoch
        self._random = random
        self._wanted: dict[T, None] = {}
        self._wake = asyncio.Event()

    def want(self, replica: T) -> None:
        """Adds this request to the next command."""
        self._wanted[replica] = None
        self._wake.set()

    async def run(self) -> None:
        """Sends until cancelled. After an error, what was being sent is still wanted."""
        backoff = self._new_backoff()
        while True:
            while self._wanted:
                if await self._send_some():
                    backoff.reset()
                else:
                    await backoff.pause()
            self._wake.clear()
            await self._wake.wait()

    async def _send_some(self) -> bool:
        """Sends one command. Returns False if a part of it must be sent again after a pause."""
        replicas = list(islice(self._wanted, _REPLICAS_MAX))
        for replica in replicas:
            del self._wanted[replica]
        again = replicas
        try:
            again = await self._send(replicas)
        finally:
            self._wanted.update(dict.fromkeys(again))
        return not again

    async def _send(self, replicas: list[T]) -> list[T]:
        """Sends one command for these replicas, and returns those that must ask again."""
        broker_epoch = self._broker_epoch()
        command, asked = self._kind.build(replicas, broker_epoch)
        if not asked:
            return []
        command.request_id = self._random.randbytes(16)
        response = await self._submit_until_answered(command, broker_epoch)
        if response is None:
            return replicas
        if response.error_code:
            logger.warning(
                "command_refused kind=%s error=%s message=%s",
                command.WhichOneof("command"),
                ErrorCode.of(response.error_code).name,
                response.error_message,
            )
            return replicas
        return self._kind.answered(asked, response)

    async def _submit_until_answered(self, command: Command, broker_epoch: BrokerEpoch) -> CommandResponse | None:
        """Returns the answer; None once this broker has registered again, which makes every attempt void (KIP-903)."""
        backoff = self._new_backoff()
        while True:
            response = await self._submit(command)
            if response.error_code == ErrorCode.NONE:
                return response
            if self._broker_epoch() != broker_epoch:
                return None
            error = ErrorCode.of(response.error_code)
            if not error.retriable and error is not ErrorCode.UNKNOWN_SERVER_ERROR:
                return response
            logger.info("command_unanswered kind=%s error=%s", command.WhichOneof("command"), error.name)
            await backoff.pause()

    def _new_backoff(self) -> Backoff:
        return Backoff(_RETRY_MS, _RETRY_MS_MAX, jitter=partial(equal_jitter, self._random))
