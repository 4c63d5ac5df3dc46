"""Tracks the voters and the observers of the quorum. This part of Raft does not use pysyncobj.

This is the first third of the mixin described in hardening.py. The library counts majorities over `_other_nodes`, which
holds the other voters of the newest voter set in the log (voters.py). Controllers without a vote are *observers*: those
that want to join, and those that were removed. The leader sends them committed entries only, so nobody ever needs their
vote for an entry that the voters lack.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import NextNodeIndex, Observe, RaftMessage
from .contract import COMMAND_BYTES_MAX, RaftConfig
from .journal import Journal
from .learners import Learners
from .library_names import LibraryNames
from .pre_vote import PreVote
from .quorum_folder import QuorumFolder
from .voters import Voter, VoterSet

logger = logging.getLogger(__name__)

FOLLOWER: Final = 0  # pysyncobj's _RAFT_STATE
CANDIDATE: Final = 1
LEADER: Final = 2

_OBSERVER_FORGOTTEN_TIMEOUTS: Final = 5
"""An observer that was silent for this many election timeouts is forgotten. It announces itself when it is back."""


@dataclass(slots=True)
class Observer:
    """A controller without a vote that follows the log, as the leader sees it."""

    voter: Voter  # what it says of itself
    next_index: int
    heard_at: float
    match_index: int = 0
    asked_at: float = float("-inf")  # when the last entries were sent, until they are answered
    is_learner: bool = False  # its disk was formatted for a controller that has a vote


class RaftReconfiguration(LibraryNames):
    """Keeps the library's view of the voters equal to the log's, and serves the observers."""

    outbox: list[tuple[NodeId, RaftMessage]]
    voters: VoterSet
    """The voters that count now."""
    observers: dict[NodeId, Observer]
    """Only at the leader."""
    met: dict[NodeId, Voter]
    """The details that other controllers have reported about themselves since this one started."""
    _first_voters: VoterSet  # those in the configuration: they count until the log has some
    _adopted: tuple[int, bytes] | None  # the voter set of the log that `voters` was made from
    _self: Voter
    _self_id: NodeId
    _nodes: dict[NodeId, Any]  # the library's objects for all controllers that this one knows
    _make_node: Callable[[NodeId], Any]
    _folder: QuorumFolder
    _journal: Journal
    _config: RaftConfig
    _now: Callable[[], float]
    _learners: Learners
    _pre_vote: PreVote
    _excused: set[Any]

    @property
    def is_voter(self) -> bool:
        """True if this controller may vote and campaign, and counts for a commit."""
        return not self._folder.is_learner and self.voters.has(self._self_id, self._folder.directory_id)

    @property
    def learners(self) -> frozenset[Any]:
        """Voters that lost their data, and do not count until they are re-admitted."""
        return self._learners.nodes

    def introduce(self, node_id: NodeId) -> None:
        """Notes a controller to which this one may announce itself."""
        if node_id != self._self_id:
            self._node_of(node_id)

    def adopt_voters(self) -> None:
        """Lets the newest voter set of the log count. Call it whenever the log may have got or lost one."""
        newest = self._journal.voters.newest
        if newest == self._adopted:
            return
        self._journal.sync()  # nobody may count by what a crash can take back
        if newest is not None:
            self._folder.follow_log()
        self._adopted = newest
        self._count(self._first_voters if newest is None else VoterSet.decode(newest[1]))

    def live_voters(self) -> set[NodeId]:
        """Returns this leader, and the voters that hold entries of its term and have answered lately."""
        since = self._now() - self._config.leader_fallback_timeout_ms / 1000
        first = self.no_op_index or 0
        return {self._self_id} | {
            node.id
            for node in self._other_nodes
            if self.match_indexes[node] >= first and self._response_times[node] > since
        }

    def _count(self, voters: VoterSet) -> None:
        """Counts majorities among these voters from now on."""
        before, self.voters = self.voters, voters
        others = {self._node_of(node_id) for node_id in voters.voters if node_id != self._self_id}
        gone = self._other_nodes - others
        new = others - self._other_nodes
        self._other_nodes = others
        self._pre_vote = PreVote(len(voters.voters))
        for node in new:
            observer = self.observers.pop(node.id, None)
            self._next_indexes[node] = observer.next_index if observer else self._journal.last_index + 1
            self.match_indexes[node] = observer.match_index if observer else 0
            self._response_times[node] = self._now()
        for node in gone:
            next_index = self._next_indexes.pop(node, 2)
            self.match_indexes.pop(node, None)
            self._response_times.pop(node, None)
            self._excused.discard(node)
            self._learners.forget(node.id)
            if self.raft_state == LEADER:  # it must learn that it has no vote any more
                self.observers.setdefault(node.id, Observer(before.voters[node.id], next_index, self._now()))
        logger.info("voters_changed voters=%s", ",".join(map(str, voters.voters)))

    def _node_of(self, node_id: NodeId) -> Any:
        node = self._nodes.get(node_id)
        if node is None:
            node = self._nodes[node_id] = self._make_node(node_id)
            self._connected_nodes.add(node)  # the transport knows who can be reached
        return node

    # --- observers -------------------------------------------------------------------------------------------

    def _announce(self) -> None:
        """Asks all known controllers for the log, because only the leader sends it."""
        for node_id in self._nodes:
            message = RaftMessage(sender_id=self._self_id, observe=Observe(), sender=self._self.to_message())
            self.outbox.append((node_id, message))

    def _meet(self, sender: Voter, *, passes_on: bool) -> None:
        """Handles a controller's announcement of its id and address. If it has no vote, the leader sends it the log.

        It may not know the leader, or not even that it has been removed. So others pass this on to the leader.
        """
        if sender.node_id == self._self_id:
            return
        node = self._node_of(sender.node_id)
        if sender.host:
            self.met[sender.node_id] = sender
        if self.voters.has(sender.node_id, sender.directory_id):
            return
        if self.raft_state != LEADER:
            leader = self.leader_node
            if passes_on and leader is not None and leader.id != sender.node_id:
                message = RaftMessage(sender_id=self._self_id, observe=Observe(), sender=sender.to_message())
                self.outbox.append((leader.id, message))
            return
        observer = self.observers.get(sender.node_id)
        if observer is None or observer.voter.directory_id != sender.directory_id:
            observer = Observer(sender, self.commit_index + 1, self._now())
            self.observers[sender.node_id] = observer
            logger.info("observer_heard node=%d", sender.node_id)
            self._serve(node, observer)
        observer.voter = sender
        observer.heard_at = self._now()

    def _serve_observers(self) -> None:
        """Sends committed entries, or a heartbeat, to those who have answered the last ones."""
        now = self._now()
        forgotten = now - _OBSERVER_FORGOTTEN_TIMEOUTS * self._config.election_timeout_ms_max / 1000
        for node_id, observer in list(self.observers.items()):
            if observer.heard_at < forgotten:
                del self.observers[node_id]
            elif observer.asked_at <= now - self._config.heartbeat_interval_ms / 1000:
                self._serve(self._node_of(node_id), observer)

    def _on_observer_response(self, node: Any, response: NextNodeIndex, next_index: int) -> None:
        observer = self.observers.get(node.id)
        if observer is None or observer.voter.directory_id != response.directory_id:
            return  # it announces itself if it hears nothing
        observer.is_learner = bool(response.learner_id)
        observer.heard_at = self._now()
        observer.asked_at = float("-inf")
        observer.next_index = next_index
        if response.success:
            observer.match_index = max(observer.match_index, next_index - 1)
        if next_index <= self.commit_index:
            self._serve(node, observer)

    def _serve(self, node: Any, observer: Observer) -> None:
        journal = self._journal
        commit_index = self.commit_index
        observer.asked_at = self._now()
        message = {"type": "append_entries", "term": self.current_term, "commit_index": commit_index}
        previous_index = min(observer.next_index - 1, commit_index)
        previous_term = journal.term_at(previous_index)
        if previous_term is None:
            part = self._snapshots.getTransmissionData(node)
            self.send(node, message | {"serialized": part})  # type: ignore[attr-defined]
            return
        entries = []
        size_bytes = 0
        for index in range(previous_index + 1, commit_index + 1):
            entries.append(journal.entry_at(index))
            size_bytes += len(entries[-1][0])
            if size_bytes >= COMMAND_BYTES_MAX:
                break
        previous = {"prevLogIdx": previous_index, "prevLogTerm": previous_term}
        self.send(node, message | previous | {"entries": entries})  # type: ignore[attr-defined]
