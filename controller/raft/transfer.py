"""Leadership transfer (Raft thesis, 3.10; rule 31): a leader hands over to another voter, the transferee. Pure.

    1. The leader stops appending, and holds new proposals.
    2. It replicates its log to the transferee as usual.
    3. It sends TimeoutNow. The transferee campaigns at once, and wins, because no log is newer than its own.

If the leader still leads after an election timeout, it aborts the transfer and appends the held proposals. If it loses
the leadership, they are refused: they are in no log, so their clients can send them to the next leader.

etcd refuses proposals right away. Here that would make each broker close its streams and search for the active
controller, only to find the same one.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from ...proto.identifiers import NodeId
from .contract import RaftConfig

type Completion = Callable[[bytes | Exception], None]
"""Called once: with the result of `apply`, with NotRaftLeaderError if nothing was appended, or with
OutcomeUnknownError."""


@dataclass(eq=False, slots=True)
class Proposal:
    """A command that a leader has accepted."""

    command: bytes
    completion: Completion
    index: int | None = None  # None: it is held, and in no log


class VoterProgress(NamedTuple):
    """The leader's view of another voter."""

    node_id: NodeId
    match_index: int
    heard_at: float


def choose_transferee(voters: Iterable[VoterProgress], commit_index: int) -> NodeId | None:
    """Chooses the most recently heard of the voters that have all committed entries.

    One that has just died may have the whole log, too. If none has them, any other that was heard last. None if there
    are no voters.
    """
    best = max(voters, key=lambda voter: (voter.match_index >= commit_index, voter.heard_at), default=None)
    return None if best is None else best.node_id


class LeadershipTransfer:
    """One attempt to hand over. It ends at `deadline_ms`, or with the leadership."""

    def __init__(self, transferee: NodeId, config: RaftConfig, now_ms: int) -> None:
        self.transferee = transferee
        self.deadline_ms = now_ms + config.election_timeout_ms_min
        self.held: list[Proposal] = []  # in the order of their arrival
        self._resend_interval_ms = config.heartbeat_interval_ms
        self._send_at_ms = now_ms

    def take_timeout_now(self, *, match_index: int, commit_index: int, last_index: int, now_ms: int) -> bool:
        """Returns True if TimeoutNow must be sent now.

        It may get lost, so it is repeated; a repetition changes nothing.

        Unlike the thesis, this also waits until the whole log is committed. With five voters, that takes more than the
        transferee, and the clients of uncommitted entries would not learn their outcome.
        """
        if min(match_index, commit_index) < last_index or now_ms < self._send_at_ms:
            return False
        self._send_at_ms = now_ms + self._resend_interval_ms
        return True
