"""Decides the active controller's commands, and commits the results through Raft.

A command does not wait for the one before it. It is decided against the state that includes all commands in flight. If
a proposal fails or the leader changes, that state is dropped, and the next command starts from the committed state.
A caller that stops waiting is no such failure: its entry is still in the journal, so later commands must build on it.
Entries that were decided against a state which never came about are skipped (decisions/journal_entry.py).
"""

import logging
from collections.abc import Awaitable
from typing import Protocol

from ..proto.command_pb2 import Command, CommandResponse
from ..proto.errors import ErrorCode
from .decisions.journal_entry import Replayed, encode_decision, holds_decisions
from .decisions.state import Applied, ControllerState, apply
from .raft.contract import ENTRY_BYTES_MAX, NotRaftLeaderError
from .state_machine import SKIPPED, MetadataStateMachine

logger = logging.getLogger(__name__)


class Journal(Protocol):
    """The part of `RaftNode` that commits entries."""

    def propose(self, command: bytes, *, timeout_ms: int) -> Awaitable[bytes]: ...


class Proposer:
    """Lives on the controller's event loop."""

    def __init__(self, machine: MetadataStateMachine, raft: Journal) -> None:
        self._machine = machine
        self._raft = raft

    def drop_in_flight(self) -> None:
        """Makes the next command start from the committed state."""
        self._machine.own_decisions.clear()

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
        in_flight = self._machine.own_decisions
        before = next(reversed(in_flight.values()))[1].applied.state if in_flight else self._machine.state
        entry, applied = self._decide(before, command)
        in_flight[entry] = (before, Replayed(command, applied))
        try:
            # No other task runs before Raft has the entry, so entries are appended in the order of their decisions.
            return await self._raft.propose(entry, timeout_ms=timeout_ms)
        except NotRaftLeaderError:
            self.drop_in_flight()
            raise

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
