"""The private names of pysyncobj that Klamm uses. Other modules use the names that they get here.

The library's public interface cannot close the holes that hardening.py closes. So pyproject.toml allows only one
version of it, and tests/unit/controller/raft/test_library_names.py fails if another one lacks a name.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final, override

from ...proto.identifiers import NodeId

OVERRIDES: Final = {
    "_onTick": "_tick",
    "_checkCommandsToApply": "_check_commands",
    "_SyncObj__connectedToAnyone": "_is_campaign_allowed",
    "_SyncObj__generateRaftTimeout": "_draw_election_timeout",
    "_SyncObj__setState": "_set_state",
    "_SyncObj__onBecomeLeader": "_become_leader",
    "_SyncObj__sendAppendEntries": "_send_appends",
    "_SyncObj__sendNextNodeIdx": "_send_next_index",
    "_SyncObj__applyLogEntries": "_apply_entries",
    "_SyncObj__tryLogCompaction": "_maybe_compact",
    "_SyncObj__loadDumpFile": "_load_snapshot",
}
"""Methods of the library, and those of `HardenedRaft` that replace them."""


def _alias(name: str) -> Any:
    return property(attrgetter(name), lambda node, value: setattr(node, name, value))


class LibraryJournal(ABC):
    """The base of Klamm's journal. The library closes a journal by calling `_destroy`."""

    @abstractmethod
    def close(self) -> None:
        """Closes the journal's file."""

    def _destroy(self) -> None:
        self.close()


class LibraryNames:
    """The last base before `SyncObj`. Each attribute reads and writes one of the library's."""

    _other_nodes: set[Any] = _alias("_SyncObj__otherNodes")
    _connected_nodes: set[Any] = _alias("_SyncObj__connectedNodes")
    raft_state: int = _alias("_SyncObj__raftState")
    current_term: int = _alias("_SyncObj__raftCurrentTerm")
    commit_index: int = _alias("_SyncObj__raftCommitIndex")
    last_applied: int = _alias("_SyncObj__raftLastApplied")
    _election_deadline: float = _alias("_SyncObj__raftElectionDeadline")
    leader_node: Any = _alias("_SyncObj__raftLeader")
    _next_indexes: dict[Any, int] = _alias("_SyncObj__raftNextIndex")
    match_indexes: dict[Any, int] = _alias("_SyncObj__raftMatchIndex")
    _response_times: dict[Any, float] = _alias("_SyncObj__lastResponseTime")
    no_op_index: int | None = _alias("_SyncObj__noopIDx")
    _is_transferring: bool = _alias("_SyncObj__transferInProgress")
    _snapshots: Any = _alias("_SyncObj__serializer")
    _next_append_at: float = _alias("_SyncObj__newAppendEntriesTime")
    _must_load_snapshot: bool = _alias("_SyncObj__needLoadDumpFile")
    _must_compact: bool = _alias("_SyncObj__forceLogCompaction")
    _set_term: Callable[[int, NodeId | None], None] = _alias("_SyncObj__setCurrentTerm")
    _pass_on: Callable[[Any, dict[str, Any]], None] = _alias("_SyncObj__onMessageReceived")
    _socket_poller: Any = _alias("_poller")

    @override
    def __dir__(self) -> list[str]:
        """Hides the aliases: the library reads every name while it starts, before all its attributes exist."""
        return [name for name in super().__dir__() if name not in vars(LibraryNames)]

    # The library's own versions of methods that are replaced.

    def _library_tick(self, wait_s: float) -> None:
        super()._onTick(wait_s)  # type: ignore[misc]

    def _library_become_leader(self) -> None:
        super()._SyncObj__onBecomeLeader()  # type: ignore[misc]

    def _send_appends_to_voters(self) -> None:
        super()._SyncObj__sendAppendEntries()  # type: ignore[misc]

    def _compact(self) -> None:
        super()._SyncObj__tryLogCompaction()  # type: ignore[misc]
