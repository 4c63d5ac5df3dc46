"""Decides the active controller's commands, and commits the results through Raft.

A command does not wait for the one before it. It is decided against the state that includes all commands in flight. If
a proposal fails or the leader changes, that state is dropped, and the next command starts from the committed state.
Entries that were decided against a state which never came about are skipped (decisions/journal_entry.py).
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable
from dataclasses import dataclass
from typing import Protocol

from ..proto.command_pb2 import Command, CommandResponse
from ..proto.errors import ErrorCode
from .decisions.journal_entry import Replayed, encode_decision, holds_decisions
from .decisions.state import Applied, ControllerState, apply
from .raft.contract import ENTRY_BYTES_MAX
from .state_machine import SKIPPED, MetadataStateMachine

logger = logging.getLogger(__name__)


class Journal(Protocol):
    """The part of `RaftNode` that commits entries."""

    def propose(self, command: bytes, *, timeout_ms: int) -> Awaitable[bytes]: ...


@dataclass(slots=True)
class _InFlight:
    """Decisions that are not committed yet, each of which builds on the one before it."""

    state: ControllerState  # after the last of them
    count: int = 0


class Proposer:
    """Lives on the controller's event loop."""

    def __init__(self, machine: MetadataStateMachine, raft: Journal) -> None:
        self._machine = machine
        self._raft = raft
        self._in_flight: _InFlight | None = None

    def drop_in_flight(self) -> None:
        """Makes the next command start from the committed state."""
        self._in_flight = None

    async def commit(self, command: Command, timeout_ms: int) -> CommandResponse | None:
        """Returns the response to a stamped command once it is committed, or None if its entry was skipped.

        :raises NotRaftLeaderError: nothing was appended
        :raises OutcomeUnknownError: it may or may not be committed
        """
        if holds_decisions(self._machine.state, command):
            result = await self._commit_decision(command, timeout_ms)
        else:
            result = await self._raft.propose(command.SerializeToString(deterministic=True), timeout_ms=timeout_ms)
        return None if result == SKIPPED else CommandResponse.FromString(result)

    async def _commit_decision(self, command: Command, timeout_ms: int) -> bytes:
        in_flight = self._in_flight = self._in_flight or _InFlight(self._machine.state)
        before = in_flight.state
        entry, applied = self._decide(before, command)
        in_flight.state = applied.state
        in_flight.count += 1
        self._machine.own_decisions[entry] = (before, Replayed(command, applied))
        result = SKIPPED
        try:
            # No other task runs before Raft has the entry, so entries are appended in the order of their decisions.
            result = await self._raft.propose(entry, timeout_ms=timeout_ms)
            return result
        finally:
            self._machine.own_decisions.pop(entry, None)
            in_flight.count -= 1
            if self._in_flight is in_flight and (result == SKIPPED or not in_flight.count):
                self.drop_in_flight()

    def _decide(self, before: ControllerState, command: Command) -> tuple[bytes, Applied]:
        """Returns the entry for a command, and its result."""
        applied = apply(before, command.SerializeToString(deterministic=True))
        entry = encode_decision(before, command, applied)
        if len(entry) > ENTRY_BYTES_MAX:
            logger.error("decision_too_large command=%s bytes=%d", command.WhichOneof("command"), len(entry))
            refusal = CommandResponse(
                error_code=ErrorCode.POLICY_VIOLATION,
                error_message=f"the changes have {len(entry)} bytes; at most {ENTRY_BYTES_MAX} fit into one command",
                metadata_end_offset=before.image.end_offset,
            )
            applied = Applied(before, (), refusal)
            entry = encode_decision(before, command, applied)
        return entry, applied
