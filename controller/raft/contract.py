"""The interface of the metadata quorum: its roles, errors and settings, and what it needs from others. Pure.

Committed commands are applied to a `StateMachine`; a `RaftTransport` carries messages. Both are passed to `RaftNode`
(node.py), which knows neither the controller's state nor gRPC.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final, Protocol

from ...proto.errors import ErrorCode
from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import RaftMessage

Entry = tuple[bytes, int, int]
"""(content, index, term), in the order that the library uses."""

REGULAR: Final = b"\x00"
"""First byte of an entry that holds a command."""
ENTRY_BYTES_MAX: Final = 8 * 1024 * 1024
"""This is not a setting: if it were lowered, a journal might hold entries that no longer fit into a message. The
library would send them in pickled parts. A message can have twice this size, which must stay below gRPC's limit.
"""
COMMAND_BYTES_MAX: Final = 1024 * 1024
"""The limit of a command. Its decision can be larger."""
NO_OP: Final = b"\x01"
"""An entry without a command: the first one of a new leader, and the form of the empty command."""

VOTERS: Final = b"\x10"
"""First byte of an entry that holds the voters from there on (voters.py)."""


class RaftRole(Enum):
    """The role of a controller in its quorum."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    NON_VOTER = "non-voter"


class RaftError(Exception):
    """The quorum did not carry out a command, or cannot run."""


class NotRaftLeaderError(RaftError):
    """This node is not the leader; nothing was appended. `leader_id` names the leader, if known."""

    def __init__(self, leader_id: NodeId | None) -> None:
        super().__init__(f"this controller is not the active one; controller {leader_id} is, as far as it knows")
        self.leader_id = leader_id


class OutcomeUnknownError(RaftError):
    """The entry was appended, then leadership was lost or time ran out: it may or may not be committed later."""


class VoterChangeError(RaftError):
    """The voters stay as they are; the message says why."""

    def __init__(self, error_code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.error_code = error_code


class DataFolderError(RaftError):
    """The data folder cannot be used; the message names the file and what to do."""


WAY_OUT: Final = (
    "If a majority of the controllers still has its data, this one can start empty and copy everything from the "
    "leader: stop it, run `klamm node format readmit --set-aside --config FILE` with its configuration "
    "file, and start it again. In a cluster of `klamm up`, run `klamm controller readmit N --set-aside` and then "
    "`klamm controller start N`, or `klamm up` if all nodes are down. Otherwise run `klamm recover`"
)
"""Tells the operator what to do about a data folder that cannot be trusted; ends the messages of such errors."""

JOIN_INSTEAD: Final = (
    "To add a controller to a running quorum, stop it, run `klamm node format join --set-aside "
    "--config FILE` with its configuration file, start it again, and run `klamm controller add N` with its node.id"
)
"""The advice for a controller that was formatted with `new` by mistake."""


class FolderFormatError(DataFolderError):
    """The folder is intact, but has a format that this version of Klamm cannot read."""


class StateError(RaftError):
    """A command or snapshot is damaged, or from a newer version of Klamm; the message says what to do."""


class StateMachine(Protocol):
    """Committed commands are applied to it, on each controller in the same order."""

    def apply(self, entry: bytes, index: int, term: int) -> bytes:
        """Applies one committed entry. Total and deterministic: errors in its command go into the response. An
        exception stops the node: StateError if the entry is from a newer version, any other is a bug."""

    def snapshot(self) -> bytes:
        """Returns the whole state."""

    def wants_snapshot(self) -> bool:
        """Returns True if the commands since the last snapshot would take much longer to apply again than a snapshot to
        load.

        The caller then takes one.
        """

    def reset(self) -> None:
        """Goes back to the state before the first command. The commands are applied again."""

    def restore(self, data: bytes) -> None:
        """Replaces the state by that of a snapshot.

        :raises StateError: it cannot be read
        """


class RaftTransport(Protocol):
    """Carries messages between controllers. It may lose, delay, repeat and reorder them; it must not change them."""

    async def start(
        self,
        cluster_token: str,
        on_message: Callable[[NodeId, RaftMessage], None],
        on_connection: Callable[[NodeId, bool], None],
    ) -> None:
        """Starts to carry messages. The callbacks are called on the current event loop. `on_connection` reports whether
        a peer can be reached; if it cannot, it reports that again once all messages from it have arrived.
        """

    def reach(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None:
        """Keeps connections to exactly these controllers, once it has started."""

    async def stop(self) -> None:
        """Stops the transport. Queued messages may be lost."""

    def send(self, node_id: NodeId, message: RaftMessage) -> None:
        """Queues a message; never waits."""

    def is_connected(self, node_id: NodeId) -> bool:
        """Returns True if the peer can be reached, as far as known."""


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """Settings of the quorum; the defaults suit one machine or one data centre."""

    heartbeat_interval_ms: int = 400  # a round of heartbeats costs about 4 ms of CPU in a quorum of three
    election_timeout_ms_min: int = 1300  # without a message; more than three heartbeats
    election_timeout_ms_max: int = 2000
    lost_leader_timeout_ms_max: int = 200  # after the connection to the leader broke, as after kill -9
    first_election_turn_ms: int | None = None  # for voters that start together: they campaign in turns this long
    campaign_timeout_ms_min: int = 100  # until a candidate that did not win tries again
    campaign_timeout_ms_max: int = 400
    leader_fallback_timeout_ms: int = 1100  # a leader without answers from a majority stops leading
    commit_notice_delay_ms: int = 3  # followers learn about a commit with the next entry, or after this time
    snapshot_entries_max: int = 10_000  # applied since the last snapshot
    snapshot_bytes_max: int = 16 * 1024 * 1024
    snapshot_chunk_bytes: int = 1024 * 1024

    def __post_init__(self) -> None:
        if self.election_timeout_ms_min <= 3 * self.heartbeat_interval_ms:
            raise ValueError("the shortest election timeout must be more than three times the heartbeat interval")
        if self.election_timeout_ms_max <= self.election_timeout_ms_min:
            raise ValueError("the longest election timeout must be greater than the shortest one")
        if self.leader_fallback_timeout_ms <= self.heartbeat_interval_ms:
            raise ValueError("the leader fallback timeout must be greater than the heartbeat interval")
