"""Handles messages from other controllers: their effect on the library's node, and which parts the library gets to see.

This is one third of the mixin described in hardening.py.
"""

import logging
from collections.abc import Callable
from typing import Any, Final, Protocol

from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import (
    AppendEntries,
    InstallSnapshot,
    NextNodeIndex,
    RaftMessage,
    RequestVote,
    TimeoutNow,
    VoteGranted,
)
from .codec import MalformedRaftMessageError, decode_append, decode_part, encode_response
from .contract import NO_OP, Entry
from .filter import Append, Deliver, covers_snapshot, filter_append
from .follower_times import FollowerTimes, after_response
from .pre_vote import log_is_current
from .reconfiguration import CANDIDATE, FOLLOWER, LEADER, RaftReconfiguration
from .snapshot_store import Snapshot, SnapshotAssembler
from .voters import Voter

__all__ = ["CANDIDATE", "FOLLOWER", "LEADER", "Applier", "RaftMessages"]

logger = logging.getLogger(__name__)

_REQUESTS: Final = frozenset({"observe", "request_vote"})
"""By these, a controller shows that it knows no leader."""


class Applier(Protocol):
    """Receives committed entries."""

    @property
    def transferee(self) -> NodeId | None:
        """The voter to which this leader is handing over. Nothing may be appended while there is one."""

    def apply_entry(self, entry: Entry) -> None:
        """Takes one committed entry, in order."""

    def restore(self, snapshot: Snapshot) -> None:
        """Takes a snapshot, which replaces all entries up to its last one."""

    def leadership_lost(self) -> None:
        """Signals that this node is no longer the leader."""


class RaftMessages(RaftReconfiguration):
    """Incoming messages enter through `receive`; outgoing ones wait in `outbox`."""

    _set_state: Callable[[int], None]
    follower_times: dict[tuple[NodeId, bool], FollowerTimes]
    """At the leader, by id and by whether it is an observer: one that replaces a voter has the same id."""
    _applier: Applier
    _assembler: SnapshotAssembler
    _voters_heard: set[tuple[int, NodeId]]  # (term, voter) of the votes for this node
    _leader_heard_at: float
    _allowance_s: float  # what the size of the state adds to the timeouts in `_config`
    _lag_forgiven_s: dict[Any, float]  # at the leader: its own lag since each follower's last response
    _campaigns: int  # of this node, since it last knew a leader
    _sent_index: int  # the last entry that was sent to the others
    _answered: tuple[float, Any, bytes]  # the last response: time, receiver, content

    def receive(self, sender: NodeId, message: RaftMessage) -> None:
        """Processes one message from another controller. Responses wait in `outbox`."""
        kind = message.WhichOneof("message")
        if kind is None or sender == self._self_id or _is_older_than(self.voters.recovered_index, kind, message):
            return
        node = self._node_of(sender)  # perhaps a new leader, whom this log does not have as a voter yet
        if message.HasField("sender"):
            asks = kind in _REQUESTS and message.sender.controller_id == sender
            self._meet(Voter.from_message(message.sender), passes_on=asks)
        try:
            if kind == "append_entries":
                self._on_append(node, message.append_entries)
            elif kind == "install_snapshot":
                self._on_snapshot_part(node, message.install_snapshot)
            elif kind == "request_vote":
                self._on_request_vote(node, message.request_vote)
            elif kind == "vote_granted":
                self._on_vote(node, message.vote_granted)
            elif kind == "timeout_now":
                self._on_timeout_now(node, message.timeout_now)
            elif kind == "next_node_index":
                self._on_response(node, message.next_node_index)
        except MalformedRaftMessageError as error:
            logger.error("raft_message_malformed sender=%d kind=%s error=%s", sender, kind, error)

    def _on_append(self, node: Any, message: AppendEntries) -> None:
        append = decode_append(message)
        if append.term < self.current_term:
            self._respond(node, next_index=1, success=False, reset=False)  # the term in it deposes the sender
            return
        self._heard_leader()
        verdict = filter_append(append, self._journal, self.commit_index)
        if isinstance(verdict, Deliver):
            self._pass_on(node, _append_dict(verdict.append))
            self.adopt_voters()
        else:
            self._follow(node, append.term, verdict.commit_index)
            self._respond(node, next_index=verdict.next_index, success=verdict.success, reset=verdict.reset)
        matches = isinstance(verdict, Deliver) or verdict.success
        if matches and append.admit_learner_id:
            self._maybe_admit(node, append)

    def _on_snapshot_part(self, node: Any, message: InstallSnapshot) -> None:
        part = decode_part(message)
        if message.term < self.current_term:
            self._respond(node, next_index=1, success=False, reset=False)
            return
        self._heard_leader()
        self._follow(node, message.term, self.commit_index)
        if covers_snapshot(part.last_index, part.last_term, self._journal, self.commit_index):
            self._follow(node, message.term, part.last_index)
            self._respond(node, next_index=part.last_index + 1, success=True, reset=True)
            return
        snapshot = self._assembler.add(node.id, part)
        if snapshot is None:
            self._respond(node, next_index=self._journal.last_index + 1, success=False, reset=False)
            return
        logger.info("snapshot_received leader=%d last_index=%d", node.id, part.last_index)
        serialized = {"type": "append_entries", "term": message.term, "commit_index": part.last_index}
        self._pass_on(node, serialized | {"serialized": snapshot})

    def _on_request_vote(self, node: Any, request: RequestVote) -> None:
        # Its own log need not say yet that it votes: the candidate's may be newer (Raft thesis, 4.2.2).
        if self._folder.is_learner or request.voter_directory_id != self._folder.directory_id:
            return
        if not request.pre_vote:
            message = {"type": "request_vote", "term": request.term}
            log_end = {"last_log_index": request.last_log_index, "last_log_term": request.last_log_term}
            self._pass_on(node, message | log_end)
            return
        term = self.current_term
        granted = (
            request.term > term
            and not self._has_leader()
            and log_is_current(
                request.last_log_term, request.last_log_index, self._journal.last_term, self._journal.last_index
            )
        )
        response = VoteGranted(
            term=request.term if granted else term,
            pre_vote=True,
            refused=not granted,
            directory_id=self._folder.directory_id,
        )
        self.outbox.append((node.id, RaftMessage(sender_id=self._self_id, vote_granted=response)))

    def _on_vote(self, node: Any, vote: VoteGranted) -> None:
        if not self.voters.has(node.id, vote.directory_id):
            return
        if not vote.pre_vote:
            term = self.current_term
            # A repeated message is not a second vote, even if a late one of an earlier term came in between.
            if vote.term == term and (term, node.id) not in self._voters_heard:
                self._voters_heard = {heard for heard in self._voters_heard if heard[0] == term}
                self._voters_heard.add((term, node.id))
                self._pass_on(node, {"type": "response_vote", "term": vote.term})
        elif vote.refused:
            self._maybe_step_down(vote.term)
        elif vote.term == self.current_term + 1 and self._pre_vote.granted(vote.term, node.id):
            self._election_deadline = float("-inf")  # the next tick campaigns

    def _on_timeout_now(self, node: Any, message: TimeoutNow) -> None:
        """Makes a campaign due at once, because the leader hands over to this node.

        No pre-vote: the others would refuse it while they hear the leader.
        """
        leads = message.term == self.current_term and node == self.leader_node
        if leads and self.is_voter:
            self._election_deadline = float("-inf")  # the next tick campaigns
            self._is_transferring = True  # an append that arrives before that does not change the deadline

    def _on_response(self, node: Any, response: NextNodeIndex) -> None:
        if self._maybe_step_down(response.term) or response.term < self.current_term:
            return  # a response to an append of another term
        if self.raft_state != LEADER:
            return
        next_index = min(max(response.next_node_index, 2), self._journal.last_index + 1)
        is_learner = bool(response.learner_id) and node in self._other_nodes
        is_observer = not is_learner and not self.voters.has(node.id, response.directory_id)
        self._note_times((node.id, is_observer), next_index - 1 if response.success else 0)
        if is_observer:
            self._on_observer_response(node, response, next_index)
            return
        if response.reset:
            self._sent_index = 0  # send the requested entries at once
            if not response.success:  # it may be back as an old copy, and must not count for entries that it has lost
                self.match_indexes[node] = min(self.match_indexes[node], next_index - 1)
        if is_learner:
            self._on_learner_response(node, response, next_index)
            return
        self._learners.forget(node.id)
        self._excused.discard(node)
        self._lag_forgiven_s.pop(node, None)
        progress = {"next_node_idx": next_index, "reset": response.reset, "success": response.success}
        self._pass_on(node, {"type": "next_node_idx"} | progress)

    def _note_times(self, follower: tuple[NodeId, bool], match_index: int) -> None:
        before = self.follower_times.get(follower)
        self.follower_times[follower] = after_response(before, match_index, self._journal.last_index, self._now())

    def _on_learner_response(self, node: Any, response: NextNodeIndex, next_index: int) -> None:
        """Handles the response of a learner.

        A learner gets entries, but counts neither for a commit nor for the majority that the leader must reach.
        """
        self.match_indexes[node] = 0
        if self._learners.is_new(node.id, response.learner_id):
            if self._applier.transferee is not None:
                return  # it responds to the next heartbeat, too
            target = self._journal.last_index + 1
            self._journal.add(NO_OP, target, self.current_term)
            self._learners.add(node.id, response.learner_id, target)
            logger.info("learner_heard node=%d term=%d target_index=%d", node.id, response.term, target)
        if response.reset:
            self._next_indexes[node] = next_index
        if response.success:
            self._next_indexes[node] = max(self._next_indexes[node], next_index)
            self._learners.acked(node.id, next_index - 1)

    def _maybe_admit(self, node: Any, append: Append) -> None:
        if self._folder.is_learner and append.admit_learner_id == self._folder.properties.learner_id:
            self._journal.sync()
            self._set_term(append.term, node.id)  # this node cannot vote again in this term
            voter = self.voters.voters.get(self._self_id)
            self._folder.admit(b"" if voter is None else voter.directory_id)
            logger.info("learner_admitted term=%d last_index=%d", append.term, self._journal.last_index)

    def _follow(self, node: Any, term: int, commit_index: int) -> None:
        """Tells the library the leader, the term and the commit index, but no entries."""
        self._pass_on(node, {"type": "append_entries", "term": term, "commit_index": commit_index})

    def _maybe_step_down(self, term: int) -> bool:
        if term <= self.current_term:
            return False
        self._set_term(term, None)
        self._set_state(FOLLOWER)
        self.leader_node = None
        return True

    def _heard_leader(self) -> None:
        self._leader_heard_at = self._now()
        self._campaigns = 0
        self._pre_vote.cancel()

    def _has_leader(self) -> bool:
        silence = self._now() - self._leader_heard_at
        return self.raft_state == LEADER or silence < self._config.election_timeout_ms_min / 1000 + self._allowance_s

    def _respond(self, node: Any, *, next_index: int, success: bool, reset: bool) -> None:
        message = encode_response(
            self._self_id,
            term=self.current_term,
            next_index=next_index,
            reset=reset,
            success=success,
            learner_id=self._folder.properties.learner_id,
            directory_id=self._folder.directory_id,
        )
        if not self.is_voter and not self._folder.is_learner:
            message.sender.CopyFrom(self._self.to_message())
        now = self._now()
        said = message.SerializeToString()
        if (
            self._answered[1:] == (node.id, said)
            and now - self._answered[0] < self._config.heartbeat_interval_ms / 2000
        ):
            return  # a commit notice after the entry, which was already acked
        self._answered = (now, node.id, said)
        self.outbox.append((node.id, message))


def _is_older_than(recovered_index: int, kind: str, message: RaftMessage) -> bool:
    """Returns True for a leader or candidate of the quorum that `klamm recover` has replaced.

    Lost controllers may come back and be a majority of that quorum, but they must never lead this one (rule 43).
    """
    if kind == "request_vote":
        return 0 <= message.request_vote.last_log_index < recovered_index
    return kind in ("append_entries", "install_snapshot") and 0 <= getattr(message, kind).commit_index < recovered_index


def _append_dict(append: Append) -> dict[str, Any]:
    return {
        "type": "append_entries",
        "term": append.term,
        "commit_index": append.commit_index,
        "entries": append.entries,
        "prevLogIdx": append.previous_index,
        "prevLogTerm": append.previous_term,
    }
