"""Checks each controller's journal, votes and answers at the moment of each change: rules 9, 11 and 25.

9   a controller answers a command only after it has committed and applied it
11  a follower's answer from an earlier term does not count in the current one
25  a controller applies only entries that are on the disks of a majority. It truncates its journal only where that
    conflicts with the leader's entries, and never below an applied entry. It votes once per term

`RaftOracle` looks at the controllers from time to time; only this oracle sees states that last for a moment.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from klamm.controller.active_controller import ActiveController
from klamm.controller.proposer import Proposer
from klamm.controller.raft.contract import REGULAR, Entry
from klamm.controller.raft.core import RaftCore
from klamm.controller.raft.journal import Journal
from klamm.controller.raft.messages import RaftMessages
from klamm.controller.raft.vote_store import VoteStore
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.raft_pb2 import AppendEntries, NextNodeIndex
from simulator.machine.process import current_process
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks
from simulator.oracles.sight import current_node_id

_NOT_TAKEN: Final = frozenset(
    {
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.THROTTLING_QUOTA_EXCEEDED,
        ErrorCode.INVALID_REQUEST,
    }
)
"""Answers that a controller may give without having proposed the command, or without knowing its outcome."""


class Terms(Protocol):
    """The part of a journal that the oracle reads."""

    @property
    def first_index(self) -> int: ...

    @property
    def synced_index(self) -> int: ...

    def term_at(self, index: int) -> int | None: ...


class QuorumOracle:
    """After `listen` it sees everything by itself, through its other methods."""

    def __init__(self, report: Report, voters: int) -> None:
        self._report = report
        self._voters = voters
        self._journals: dict[int, Terms] = {}  # of dead processes too: synced entries are on the disk
        self._damaged: list[tuple[int, Terms]] = []
        self._applied: dict[int, int] = {}  # term by index, for all controllers together
        self._commands_by_entry: dict[bytes, bytes] = {}
        self._commands: dict[int, set[int]] = {}  # hashes of the commands that each controller has applied
        self._votes: dict[int, tuple[int, int | None]] = {}
        self._append: Mapping[int, int] | None = None  # terms by index, of the append that is being processed

    def listen(self, hooks: Hooks) -> None:
        """Wraps the methods for journals, votes, messages and answers."""
        hooks.after(Journal, "__init__", self._opened)
        hooks.around(Journal, "deleteEntriesFrom", self._truncate)
        hooks.after(VoteStore, "store", self._stored)
        hooks.around(RaftMessages, "_on_append", self._on_append)
        hooks.around(RaftMessages, "_on_response", self._on_response)
        hooks.around(RaftCore, "apply_entry", self._apply)
        hooks.after(Proposer, "_decide", self._decided)
        hooks.around(ActiveController, "propose", self._propose)

    # --- rule 25 ---------------------------------------------------------------------------------------------

    def opened(self, node_id: int, journal: Terms) -> None:
        """A controller's process has opened this journal."""
        self._journals[node_id] = journal

    def forget(self, node_id: int) -> None:
        """A controller starts with a folder that was damaged. The others rightly count on what it had synced."""
        self._votes.pop(node_id, None)
        if node_id in self._journals:
            self._damaged.append((node_id, self._journals.pop(node_id)))

    def begin_again(self) -> None:
        """The folders of all controllers were written again."""
        self._journals, self._damaged, self._applied, self._votes = {}, [], {}, {}

    def applies(self, node_id: int, index: int, term: int) -> None:
        """A controller is about to apply an entry."""
        journals = (*self._journals.items(), *self._damaged)
        holders = sorted({other for other, journal in journals if _holds(journal, index, term)})
        if len(holders) * 2 <= self._voters:
            self._report(
                25,
                f"controller {node_id} applies entry {index} of term {term}, which is on the disks of {holders} only",
            )
        known = self._applied.setdefault(index, term)
        if known != term:
            self._report(
                25, f"controller {node_id} applies an entry {index} of term {term}; applied was one of term {known}"
            )

    def truncates(self, node_id: int, removed: Mapping[int, int], append: Mapping[int, int] | None) -> None:
        """A journal is truncated. `removed` and `append` have terms by index: of the removed entries, and of those that
        the leader has just sent."""
        gone = next((index for index, term in sorted(removed.items()) if self._applied.get(index) == term), None)
        if gone is not None:
            self._report(25, f"controller {node_id} removes entry {gone} of term {removed[gone]}, which was applied")
        first = min(removed, default=None)
        if first is None or append is None:
            return
        if append.get(first) in (None, removed[first]):
            self._report(
                25,
                f"controller {node_id} truncates its journal at entry {first} of term {removed[first]}, where the "
                f"leader has sent {'nothing' if append.get(first) is None else 'the same'}",
            )

    def votes(self, node_id: int, term: int, voted_for: int | None) -> None:
        """A controller has stored its term and its vote."""
        known_term, known_vote = self._votes.get(node_id, (0, None))
        if term < known_term:
            self._report(25, f"controller {node_id} goes back to term {term} from {known_term}")
        elif term == known_term and known_vote not in (None, voted_for):
            self._report(
                25, f"controller {node_id} votes for {voted_for} in term {term}, in which it voted for {known_vote}"
            )
        self._votes[node_id] = (term, voted_for)

    # --- rule 9 ----------------------------------------------------------------------------------------------

    def command_of(self, entry: bytes) -> bytes:
        """The command whose decision an entry holds. Below metadata.version 37, that is the entry itself."""
        return self._commands_by_entry.get(entry, entry)

    def applied(self, node_id: int, command: bytes) -> None:
        """A controller has applied a command."""
        self._commands.setdefault(node_id, set()).add(hash(command))

    def responds(self, node_id: int, command: bytes, kind: str) -> None:
        """A controller answers a command that it has proposed."""
        if hash(command) not in self._commands.get(node_id, ()):
            self._report(9, f"controller {node_id} answered {kind} by what it would do: it is not committed yet")

    # --- rule 11 ---------------------------------------------------------------------------------------------

    def took_response(self, node_id: int, term: int, response_term: int, *, changed: bool) -> None:
        """A leader has processed a follower's answer; `changed`: its view of the follower is different now."""
        if response_term < term and changed:
            self._report(
                11,
                f"controller {node_id} leads in term {term} and counts a response from term {response_term}",
            )

    # --- hooks -----------------------------------------------------------------------------------------------

    def _opened(self, _: None, journal: Journal, *__: Any) -> None:
        if current_process.get() is not None:
            self.opened(current_node_id(), journal)

    def _stored(self, _: None, __: VoteStore, term: int, voted_for: int | None) -> None:
        if current_process.get() is not None:
            self.votes(current_node_id(), term, voted_for)

    def _on_append(self, on_append: Callable[..., None], raft: RaftMessages, node: Any, message: AppendEntries) -> None:
        self._append = {entry.index: entry.term for entry in message.entries}
        try:
            on_append(raft, node, message)
        finally:
            self._append = None

    def _truncate(self, removed: Callable[..., None], journal: Journal, entry_from: int) -> None:
        first, last = journal.first_index + entry_from, journal.last_index
        terms = {index: journal.entry_at(index)[2] for index in range(first, last + 1)}
        self.truncates(current_node_id(), terms, self._append)
        removed(journal, entry_from)

    def _on_response(
        self, on_response: Callable[..., None], raft: RaftMessages, node: Any, response: NextNodeIndex
    ) -> None:
        term, before = raft.current_term, _opinion(raft, node)
        on_response(raft, node, response)
        self.took_response(current_node_id(), term, response.term, changed=_opinion(raft, node) != before)

    def _decided(self, decided: tuple[bytes, Any], _: Proposer, __: Any, command: Command) -> None:
        self._commands_by_entry[decided[0]] = command.SerializeToString(deterministic=True)

    def _apply(self, apply: Callable[..., None], core: RaftCore, entry: Entry) -> None:
        data, index, term = entry
        self.applies(current_node_id(), index, term)
        if data.startswith(REGULAR):
            self.applied(current_node_id(), self.command_of(data[1:]))
        apply(core, entry)

    async def _propose(
        self, propose: Callable[..., Any], controller: ActiveController, command: Command, **named: Any
    ) -> CommandResponse:
        response: CommandResponse = await propose(controller, command, **named)
        if response.error_code not in _NOT_TAKEN:
            stamped = command.SerializeToString(deterministic=True)
            self.responds(current_node_id(), stamped, str(command.WhichOneof("command")))
        return response


def _holds(journal: Terms, index: int, term: int) -> bool:
    """A snapshot covers only entries that were applied before."""
    return index < journal.first_index or (index <= journal.synced_index and journal.term_at(index) == term)


def _opinion(raft: RaftMessages, node: Any) -> tuple[Any, ...]:
    """A leader's view of a follower."""
    return (
        raft.match_indexes.get(node),
        raft._next_indexes.get(node),
        raft._response_times.get(node),
    )
