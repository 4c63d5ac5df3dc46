"""The layer between pysyncobj's Raft and the rest: a mixin whose methods replace private ones of the library.

`node.py` puts it before `SyncObj` in the bases of the class it runs, and library_names.py says which method replaces
which. The library keeps elections, replication and the commit rule. Each override closes one of
the holes that tests/unit/controller/raft/test_holes.py demonstrates. The mixin imports nothing from the library.

Incoming messages enter through `receive` (messages.py); outgoing ones wait in `outbox` until the journal is synced.
"""

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final, override

from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import RaftMessage, RequestVote, TimeoutNow
from .codec import encode_message
from .contract import RaftConfig
from .learners import Learners
from .messages import FOLLOWER, LEADER, Applier, RaftMessages
from .pre_vote import PreVote
from .quorum_folder import QuorumFolder
from .snapshot_store import Snapshot, SnapshotAssembler, SnapshotStore
from .transfer import VoterProgress
from .voters import Voter, VoterSet

CAMPAIGN_DOUBLINGS_MAX: Final = 5


class HardenedRaft(RaftMessages):
    """Overrides of `SyncObj`."""

    conf: Any  # the library's settings, which it reads at each tick

    def __init__(
        self,
        *,
        folder: QuorumFolder,
        applier: Applier,
        config: RaftConfig,
        now: Callable[[], float],
        random: Random,
        self_voter: Voter,
        first_voters: VoterSet,
        make_node: Callable[[NodeId], Any],
        library_arguments: Mapping[str, Any],
    ) -> None:
        self.outbox: list[tuple[NodeId, RaftMessage]] = []
        self._folder = folder
        self._journal = folder.journal
        self._applier = applier
        self._config = config
        self._now = now
        self._random = random
        self._self = self_voter
        self._self_id = self_voter.node_id
        self._make_node = make_node
        other_nodes = [make_node(node_id) for node_id in first_voters.voters if node_id != self._self_id]
        self._nodes = {node.id: node for node in other_nodes}
        self.voters = self._first_voters = first_voters
        self._adopted = None
        self.observers = {}
        self.met = {}
        self.follower_times = {}
        self._pre_vote = PreVote(len(first_voters.voters))
        self._learners = Learners()
        self._voters_heard: set[tuple[int, NodeId]] = set()
        self._leader_heard_at = float("-inf")
        self._excused: set[Any] = set()
        self._lag_forgiven_s = {}
        self._allowance_s = 0.0
        self._may_campaign = False
        self._campaigns = 0
        self._campaigned_at = now()
        self._sent_index = 0  # the last index and commit index that were sent to the others
        self._sent_commit_index = 0
        self._commit_notice_at = float("inf")
        # The last response: time, receiver, content.
        self._answered: tuple[float, Any, bytes] = (float("-inf"), None, b"")
        self._assembler = SnapshotAssembler()
        super().__init__(  # type: ignore[call-arg]
            selfNode=make_node(self._self_id), otherNodes=other_nodes, **library_arguments
        )
        self._socket_poller = _NoPoller()
        self._connected_nodes.update(self._nodes.values())  # the transport knows who can be reached

    def load(self, snapshots: SnapshotStore) -> None:
        """Loads the snapshot and the journal. Entries of the journal are applied once they are known to be committed.

        :raises DataFolderError: snapshot and journal do not fit together
        """
        self._snapshots = snapshots
        self._must_load_snapshot = False
        snapshot = snapshots.load()
        snapshots.require_fit(snapshot, self._journal.first_index)
        if snapshot is not None:
            self._take_snapshot(snapshot)
        self.adopt_voters()
        if self.is_voter and not self._other_nodes:
            self._election_deadline = float("-inf")
        else:
            # The first election may come early: thanks to the pre-vote, it does not disturb a working leader.
            self._shorten_election_deadline(self._config.election_timeout_ms_min)

    def connection_lost(self, node_id: NodeId) -> None:
        """Notes that the peer's process has ended.

        If it was the leader, there is no need to wait for the election timeout.
        """
        leader = self.leader_node
        if leader is not None and leader.id == node_id and self.raft_state == FOLLOWER:
            self._leader_heard_at = float("-inf")
            self._campaign_within(self._turn_after(node_id) * self._config.lost_leader_timeout_ms_max)

    def _turn_after(self, leader_id: NodeId) -> float:
        """Returns when this voter campaigns, as a fraction of the time that all of them have.

        They all notice the leader's end at the same moment. So they can take turns, in the order of their ids after the
        leader's: the first need not wait long, and no vote is split. It does leave the others a moment to notice.
        """
        others = {*self.voters.voters, self._self_id} - {leader_id}
        order = sorted(others, key=lambda node_id: (node_id < leader_id, node_id))
        return (order.index(self._self_id) + self._random.uniform(0.1, 0.2)) / len(order)

    def connection_made(self) -> None:
        """Notes that a peer can be reached. If there is no leader, there is no need to wait for the whole timeout."""
        if self.leader_node is not None or self.raft_state != FOLLOWER:
            return
        turn_ms = self._config.first_election_turn_ms
        if turn_ms is not None and self.current_term == 0:
            # In the order of their ids, so that no vote is split. The first leaves its peer a moment to connect back.
            self._campaign_within(turn_ms * (0.1 + sum(voter < self._self_id for voter in self.voters.voters)))
        else:
            self._shorten_election_deadline(self._config.lost_leader_timeout_ms_max)

    def extend_timeouts(self, allowance_s: float) -> None:
        """Adds this time to the election timeout, and to the time after which a leader without responses steps down."""
        growth_s = allowance_s - self._allowance_s
        if not growth_s:
            return
        self._allowance_s = allowance_s
        self.conf.leaderFallbackTimeout = self._config.leader_fallback_timeout_ms / 1000 + allowance_s
        if growth_s > 0 and self._has_leader():  # the leader is busy with the command that has made the state larger
            self._election_deadline += growth_s

    def send_what_is_new(self) -> None:
        """Sends new entries at once if this node leads, and a new commit index a moment later.

        The next entry may carry the index, and a message costs more than its content.
        """
        if self.raft_state != LEADER:
            return
        now = self._now()
        if self._sent_commit_index != self.commit_index and self._commit_notice_at == float("inf"):
            self._commit_notice_at = now + self._config.commit_notice_delay_ms / 1000
        if self._sent_index != self._journal.last_index or self._commit_notice_at <= now:
            self._send_appends()

    def sync(self) -> None:
        """Returns once the journal is on disk.

        :raises OSError: the disk failed
        """
        if self._journal.synced_index == self._journal.last_index:
            return
        began = self._now()
        self._journal.sync()
        now = self._now()
        if now - began < self._config.heartbeat_interval_ms / 1000:
            return  # waiting messages are read in time
        # Time for applying entries is limited by what a majority has acked. But clients may keep an isolated leader
        # syncing forever. So a long sync excuses the silence only of nodes that were heard from since the last one.
        heard_at = self._response_times
        silent = {node: heard_at[node] for node in self._excused}
        self._forgive_silence(now - began)
        heard_at.update(silent)
        self._excused = set(heard_at)

    def voter_progress(self) -> list[VoterProgress]:
        """Returns the leader's view of the other live voters, in the order of their ids.

        Learners are not among them.
        """
        return [
            VoterProgress(node_id, self.match_index_of(node_id), self._response_times[self._nodes[node_id]])
            for node_id in sorted(self.live_voters() - {self._self_id})
        ]

    def match_index_of(self, node_id: NodeId) -> int:
        """Returns the last entry that the leader knows another voter to have."""
        return self.match_indexes[self._nodes[node_id]]

    def send_timeout_now(self, node_id: NodeId) -> None:
        """Asks another voter to campaign at once. Only a leader may call it."""
        request = TimeoutNow(term=self.current_term)
        self.outbox.append((node_id, RaftMessage(sender_id=self._self_id, timeout_now=request)))

    def next_tick_s(self) -> float:
        """Returns the time at which the library has to act even without a message."""
        if self.raft_state == LEADER:
            return min(self._next_append_at, self._commit_notice_at)
        return self._election_deadline

    def _shorten_election_deadline(self, timeout_ms_max: int) -> None:
        self._campaign_within(self._random.random() * timeout_ms_max)

    def _campaign_within(self, delay_ms: float) -> None:
        deadline = self._now() + delay_ms / 1000
        self._election_deadline = min(self._election_deadline, deadline)

    def _take_snapshot(self, snapshot: Snapshot) -> None:
        """Lets the journal begin with the two entries of the snapshot, and keeps the entries after them."""
        last_index, last_term = snapshot.last[1], snapshot.last[2]
        self._journal.voters.begin_with(last_index, snapshot.voters)
        if self._journal.term_at(last_index) == last_term and self._journal.first_index <= last_index - 1:
            self._journal.deleteEntriesTo(last_index - 1 - self._journal.first_index)
        else:
            # A crash came between snapshot and journal, or the leader's snapshot is newer than this node's log.
            self._journal.replace_all([snapshot.previous, snapshot.last])
        self.adopt_voters()
        self._applier.restore(snapshot)
        self.last_applied = last_index
        self.commit_index = max(self.commit_index, last_index)

    def send(self, node: Any, message: Mapping[str, Any]) -> bool:
        """Sends a message for the library."""
        encoded = encode_message(message, self._self_id)
        if encoded.HasField("request_vote"):
            self._address(encoded, node.id)
        elif encoded.HasField("vote_granted"):
            encoded.vote_granted.directory_id = self._folder.directory_id
        if encoded.HasField("append_entries"):
            append = encoded.append_entries
            if self._adopted is not None and not append.entries:
                encoded.sender.CopyFrom(self._self.to_message())  # the receiver's log may not have this voter yet
            encoded.append_entries.admit_learner_id = self._learners.admits(
                node.id,
                append.previous_index + len(append.entries),
                self.commit_index,
                {other.id: index for other, index in self.match_indexes.items()},
                [other.id for other in self._other_nodes],
            )
        self.outbox.append((node.id, encoded))
        return True

    def _address(self, message: RaftMessage, node_id: NodeId) -> None:
        """Adds the voter's directory id and the candidate's details to a vote request, because the receiver's log may
        not have this voter yet.
        """
        message.request_vote.voter_directory_id = self.voters.voters[node_id].directory_id
        message.sender.CopyFrom(self._self.to_message())

    # Overrides of private methods.

    def _tick(self, wait_s: float = 0.0) -> None:
        now = self._now()
        if self.raft_state == LEADER:
            self._forgive_lag(now)
        is_due = self.raft_state != LEADER and self._election_deadline < now
        self._may_campaign = is_due and self._prepare_campaign(now)
        term = self.current_term
        if self._may_campaign:
            self._campaigned_at = now
        self._library_tick(wait_s)
        if self.current_term > term:
            # Votes keep splitting unless the candidates' waits differ by more than the time that a message takes.
            growth = 2 ** min(self._campaigns, CAMPAIGN_DOUBLINGS_MAX)
            self._campaigns += self.raft_state != LEADER
            self._election_deadline = now + growth * self._campaign_timeout()

    def _become_leader(self) -> None:
        self._library_become_leader()
        self._campaigns = 0
        # The first responses take a round trip, as the votes did. From then on, one arrives for each heartbeat.
        round_trip_s = min(self._now() - self._campaigned_at, self._config.election_timeout_ms_max / 1000)
        for node in self._response_times:
            self._response_times[node] += round_trip_s

    def _is_campaign_allowed(self) -> bool:
        """Returns True if this node may campaign.

        The library asks when a campaign is due by its own reading of the clock, a moment after that of `_tick`.
        """
        return self._may_campaign

    def _prepare_campaign(self, now: float) -> bool:
        """Returns True if a pre-vote was won, so that the library campaigns. Otherwise starts one if this node may
        vote.
        """
        term = self.current_term + 1
        if self._election_deadline == float("-inf") and self.is_voter:
            self._pre_vote.cancel()
            return True
        self._election_deadline = now + self._campaign_timeout()
        self.leader_node = None
        if not self.is_voter:
            self._announce()
            return False
        self._pre_vote.begin(term, self._self_id)
        request = RequestVote(
            term=term,
            last_log_index=self._journal.last_index,
            last_log_term=self._journal.last_term,
            pre_vote=True,
        )
        for node_id in self.voters.voters:
            if node_id != self._self_id:
                message = RaftMessage(sender_id=self._self_id, request_vote=request)
                self._address(message, node_id)
                self.outbox.append((node_id, message))
        return False

    def _draw_election_timeout(self) -> float:
        low, high = self._config.election_timeout_ms_min, self._config.election_timeout_ms_max
        return (low + (high - low) * self._random.random()) / 1000 + self._allowance_s

    def _campaign_timeout(self) -> float:
        low, high = self._config.campaign_timeout_ms_min, self._config.campaign_timeout_ms_max
        return (low + (high - low) * self._random.random()) / 1000

    @override
    def _set_state(self, state: int) -> None:
        led = self.raft_state == LEADER
        self.raft_state = state
        if state == LEADER:
            self._learners.clear()
            self.observers.clear()
            self.follower_times.clear()
            self._excused.clear()
            self._lag_forgiven_s.clear()
            self._sent_index = 0
        elif led:
            self._learners.clear()
            self._election_deadline = self._now() + self._draw_election_timeout()
            self._applier.leadership_lost()

    def _send_appends(self) -> None:
        self._sent_index = self._journal.last_index
        self._sent_commit_index = self.commit_index
        self._commit_notice_at = float("inf")
        self._send_appends_to_voters()
        self._serve_observers()

    def _send_next_index(
        self,
        node: Any,
        reset: bool = False,
        nextNodeIdx: int | None = None,
        success: bool = False,
    ) -> None:
        next_index = self._journal.last_index + 1 if nextNodeIdx is None else nextNodeIdx
        self._respond(node, next_index=next_index, success=success, reset=reset)

    def _apply_entries(self) -> bool:
        began: float | None = None
        while self.last_applied < self.commit_index:
            if began is None:
                began = self._now()
            index = self.last_applied + 1
            self._applier.apply_entry(self._journal.entry_at(index))
            self.last_applied = index
        if began is not None:
            self._forgive_silence(self._now() - began)
        return False  # send_what_is_new sends instead

    def _check_commands(self) -> None:
        """Does nothing: the library's own queue stays empty, because `RaftCore` writes to the journal itself."""

    def _forgive_silence(self, seconds: float) -> None:
        """Ignores a time in which this node was busy and read no messages.

        One command may change ten thousand partitions, on all controllers at the same time.
        """
        if seconds <= 0:
            return
        self._leader_heard_at += seconds
        self._election_deadline += seconds
        for node in self._response_times:
            self._response_times[node] += seconds

    def _forgive_lag(self, now: float) -> None:
        """Does not hold it against the followers that this leader's heartbeat is late because its event loop was busy.

        There is a limit, because a leader that was suspended and has been replaced must step down before the brokers
        that it confirms can be fenced. A follower needs no such rule: the others refuse its pre-vote.
        """
        lag_s = now - self._next_append_at
        if lag_s < self._config.heartbeat_interval_ms / 4000:
            return
        limit_s = self._config.leader_fallback_timeout_ms / 2000
        for node, heard_at in self._response_times.items():
            forgiven_s = self._lag_forgiven_s.get(node, 0.0)
            more_s = max(0.0, min(lag_s, limit_s - forgiven_s, now - heard_at))
            self._lag_forgiven_s[node] = forgiven_s + more_s
            self._response_times[node] = heard_at + more_s

    def _maybe_compact(self) -> None:
        if not (self._must_compact or self._snapshots.has_new_snapshot):
            return
        began = self._now()
        self._compact()
        self._forgive_silence(self._now() - began)

    def _load_snapshot(self, clearJournal: bool) -> None:
        del clearJournal  # a snapshot replaces the journal only if the two do not fit
        self._take_snapshot(self._snapshots.newest)


class _NoPoller:
    """Replaces the library's poller, because it has no sockets here."""

    def poll(self, timeout: float) -> None:
        """Returns at once."""
