"""One member of the quorum without threads, sockets or timers: messages, commands and time go in, messages come out.

`RaftNode` runs it on an asyncio loop; the simulator in tests/simulator/worlds/quorum.py uses a fake clock. Its owner
calls `tick` and `sync` after every input and whenever `next_step_s` has come, and sends the messages that they return.
`sync` returns messages that may be sent only once the journal is on disk.
"""

import logging
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final, Protocol

from ...base.clock import Clock
from ...proto.errors import ErrorCode
from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import RaftMessage
from .contract import (
    ENTRY_BYTES_MAX,
    NO_OP,
    REGULAR,
    VOTERS,
    Entry,
    NotRaftLeaderError,
    OutcomeUnknownError,
    RaftConfig,
    RaftRole,
    StateMachine,
    VoterChangeError,
)
from .follower_times import FollowerTimes
from .hardening import HardenedRaft
from .messages import CANDIDATE, LEADER, Applier
from .quorum_folder import QuorumFolder
from .reconfiguration import Observer
from .snapshot_store import Snapshot, SnapshotStore
from .transfer import Completion, LeadershipTransfer, Proposal, choose_transferee
from .voters import Voter, VoterChange, VoterSet, is_majority, places

logger = logging.getLogger(__name__)

_MARK_INTERVAL_MS: Final = 100

_CHANGE_WAIT_MS: Final = 2_000
"""How long a change of the voters waits for controllers that do not answer. They may have just started, and so may this
leadership.
"""


class LibraryFactory(Protocol):
    """Makes the library's node; see `node.py`."""

    def __call__(
        self, *, folder: QuorumFolder, applier: Applier, config: RaftConfig, clock: Clock, random: Random
    ) -> HardenedRaft: ...


@dataclass(slots=True)
class _PendingChange:
    """A change of the voters that is not in the log yet."""

    change: VoterChange
    completion: Completion
    asked_ms: int
    target_index: int  # a new controller must copy the log up to here
    round_ms: int  # when the target was set


class RaftCore:
    """State and log of one controller. After an OSError or InvariantError it cannot be used any more."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        folder: QuorumFolder,
        state_machine: StateMachine,
        clock: Clock,
        config: RaftConfig,
        random: Random,
        library: LibraryFactory,
    ) -> None:
        self._node_id = node_id
        self._folder = folder
        self._state_machine = state_machine
        self._clock = clock
        self._config = config
        self._pending: dict[int, Completion] = {}  # by index; all from this node's current term as leader
        self._announced_term: int | None = None  # the term in which it leads, once its no-op was applied
        self._heard_commit_index = 0  # the highest one that a leader has sent
        self._events: list[tuple[RaftRole, int]] = []
        self._entries_since_snapshot = 0
        self._bytes_since_snapshot = 0
        self._marked_at_ms = 0
        self._snapshots = SnapshotStore(
            folder.file_system,
            folder.folder,
            state_machine.snapshot,
            config.snapshot_chunk_bytes,
            folder.journal.voters.at,
        )
        self._change: _PendingChange | None = None
        self._transfer: LeadershipTransfer | None = None
        self._library: Any = library(folder=folder, applier=self, config=config, clock=clock, random=random)
        self._library.load(self._snapshots)
        self._reported_role = self.role

    @property
    def role(self) -> RaftRole:
        """LEADER only once everything committed before this term is applied."""
        if not self._library.is_voter:
            return RaftRole.NON_VOTER
        state = self._library.raft_state
        if state == LEADER:
            return RaftRole.LEADER if self._announced_term == self.term else RaftRole.CANDIDATE
        return RaftRole.CANDIDATE if state == CANDIDATE else RaftRole.FOLLOWER

    @property
    def term(self) -> int:
        """The current term."""
        return int(self._library.current_term)

    @property
    def leader_id(self) -> NodeId | None:
        """The leader, as far as this node knows."""
        leader = self._library.leader_node
        if leader is None or (leader.id == self._node_id and self.role is not RaftRole.LEADER):
            return None
        return NodeId(leader.id)

    @property
    def voted_for(self) -> NodeId | None:
        """The candidate that this node has voted for in this term."""
        return self._folder.journal.getVotedForNodeId()

    @property
    def commit_index(self) -> int:
        """Index of the last entry known to be committed."""
        return int(self._library.commit_index)

    @property
    def last_index(self) -> int:
        """Index of the last entry in the log."""
        return self._folder.journal.last_index

    @property
    def last_applied(self) -> int:
        """Index of the last entry that the state machine has seen."""
        return int(self._library.last_applied)

    @property
    def is_caught_up(self) -> bool:
        """True if this node has applied everything that its leader is known to have committed.

        That must include an entry of this term, because until then a new leader does not know what is committed.
        """
        if self.leader_id is None or self.last_applied < self._heard_commit_index:
            return False
        return self._folder.journal.term_at(self.last_applied) == self.term

    @property
    def quorum_id(self) -> str:
        """The name of the quorum, as its folder has it."""
        return self._folder.properties.quorum_id

    @property
    def participants(self) -> tuple[NodeId, ...]:
        """See `QuorumFolder.participants`."""
        return self._folder.participants

    @property
    def is_synced(self) -> bool:
        """True if `sync` has no entries to write."""
        return self._folder.journal.synced_index == self._folder.journal.last_index

    def lag_of(self, node_id: NodeId) -> int | None:
        """Returns the number of entries that a node lacks; None unless this node leads."""
        if self.role is not RaftRole.LEADER:
            return None
        if node_id == self._node_id:
            return 0
        match_index = self._library.match_indexes
        return next((self.last_index - index for node, index in match_index.items() if node.id == node_id), None)

    def times_of(self, node_id: NodeId, *, is_observer: bool) -> FollowerTimes | None:
        """Returns a follower's times, or None unless this node leads and has heard the follower in this term."""
        known: dict[tuple[NodeId, bool], FollowerTimes] = self._library.follower_times
        return known.get((node_id, is_observer)) if self.role is RaftRole.LEADER else None

    @property
    def voters(self) -> VoterSet:
        """The voters, according to this controller's log."""
        voters: VoterSet = self._library.voters
        return voters

    @property
    def are_voters_in_log(self) -> bool:
        """False as long as the voters are those of the configuration."""
        return self._folder.journal.voters.newest is not None

    @property
    def is_observer(self) -> bool:
        """True for a controller that has no vote, and none to get back."""
        return not self._library.is_voter and not self._folder.is_learner

    @property
    def observers(self) -> Mapping[NodeId, Observer]:
        """The controllers without a vote that follow the log; none unless this one leads."""
        observers: dict[NodeId, Observer] = self._library.observers
        return observers if self.role is RaftRole.LEADER else {}

    @property
    def met(self) -> Mapping[NodeId, Voter]:
        """The details that other controllers have reported about themselves since this one started."""
        met: dict[NodeId, Voter] = self._library.met
        return met

    def introduce(self, node_id: NodeId) -> None:
        """Notes a controller that may lead. Without a vote, this one asks it for the log."""
        self._library.introduce(node_id)

    def receive(self, sender: NodeId, message: RaftMessage) -> None:
        """Processes a message from another controller of this quorum."""
        self._folder.note_heard(sender)
        self._heard_commit_index = max(self._heard_commit_index, message.append_entries.commit_index)
        self._library.receive(sender, message)

    def connection_changed(self, node_id: NodeId, connected: bool) -> None:
        """Notes whether a peer can be reached. That may start an election sooner."""
        if connected:
            self._library.connection_made()
        else:
            self._library.connection_lost(node_id)

    def propose(self, command: bytes, completion: Completion) -> Proposal:
        """Appends a command, or holds it during a hand-over; `step` makes it durable and sends it. b"" is a no-op: it
        is never applied, and completes after everything before it.

        :raises NotRaftLeaderError: nothing was appended
        :raises ValueError: the command is too large for one message
        """
        if self.role is not RaftRole.LEADER:
            raise NotRaftLeaderError(self.leader_id)
        if len(command) > ENTRY_BYTES_MAX:
            raise ValueError(f"a command of {len(command)} bytes; the limit is {ENTRY_BYTES_MAX}")
        proposal = Proposal(command, completion)
        if self._transfer is None:
            self._append(proposal)
        else:
            self._transfer.held.append(proposal)
        return proposal

    def _append(self, proposal: Proposal) -> None:
        index = proposal.index = self.last_index + 1
        self._folder.journal.add(REGULAR + proposal.command if proposal.command else NO_OP, index, self.term)
        self._pending[index] = proposal.completion

    def abandon(self, proposal: Proposal) -> None:
        """Drops the completion of a proposal. The command may still be committed, unless it was held until now."""
        if proposal.index is not None:
            self._pending.pop(proposal.index, None)
        elif self._transfer is not None and proposal in self._transfer.held:
            self._transfer.held.remove(proposal)

    @property
    def transferee(self) -> NodeId | None:
        """The voter to which this leader is handing over. Nothing may be appended while there is one (rule 31)."""
        return None if self._transfer is None else self._transfer.transferee

    def hand_over(self, avoid: Collection[NodeId]) -> NodeId | None:
        """Hands the leadership over as `RaftNode.hand_over` describes. `tick` carries the transfer out."""
        if self.role is RaftRole.LEADER and self._transfer is None:
            voters = [voter for voter in self._library.voter_progress() if voter.node_id not in avoid]
            transferee = choose_transferee(voters, self.commit_index)
            if transferee is not None:
                self._transfer = LeadershipTransfer(transferee, self._config, self._clock.monotonic_ms())
                logger.info("raft_hand_over_began node=%d to=%d term=%d", self._node_id, transferee, self.term)
        return self.transferee

    def _advance_transfer(self, transfer: LeadershipTransfer) -> None:
        """Sends TimeoutNow once the transferee is up to date, or aborts a transfer that has taken too long."""
        now_ms = self._clock.monotonic_ms()
        transferee = transfer.transferee
        if now_ms >= transfer.deadline_ms:
            logger.warning("raft_hand_over_aborted node=%d to=%d term=%d", self._node_id, transferee, self.term)
            self._transfer = None
            for proposal in transfer.held:
                self._append(proposal)
        elif transfer.take_timeout_now(
            match_index=self._library.match_index_of(transferee),
            commit_index=self.commit_index,
            last_index=self.last_index,
            now_ms=now_ms,
        ):
            self._library.send_timeout_now(transferee)

    def change_voters(self, change: VoterChange, completion: Completion) -> None:
        """Adds or removes a voter. A new one first copies the log. `completion` gets b"" once the change is committed.

        It gets VoterChangeError if nothing was changed, and NotRaftLeaderError if another controller must do it: a
        leader hands over before it is removed.

        :raises NotRaftLeaderError: this controller does not lead
        :raises VoterChangeError: another change is under way, or this one makes no sense
        """
        if self.role is not RaftRole.LEADER:
            raise NotRaftLeaderError(self.leader_id)
        if self._change is not None:
            raise VoterChangeError(ErrorCode.REQUEST_TIMED_OUT, "another change of the controllers is under way")
        if not change.is_done(self.voters):
            change.check(self.voters)
        now_ms = self._clock.monotonic_ms()
        self._change = _PendingChange(change, completion, now_ms, self.commit_index, now_ms)

    def abandon_change(self, change: VoterChange) -> None:
        """Forgets a change that is not in the log yet."""
        if self._change is not None and self._change.change is change:
            self._change = None

    def _advance_change(self, pending: _PendingChange) -> None:
        """Carries out the next step of a change, if it can be done now."""
        newest = self._folder.journal.voters.newest
        if newest is not None and newest[0] > self.commit_index:
            return  # one change at a time: two could lead to majorities without a common member
        if pending.change.is_done(self.voters):
            self._change = None
            pending.completion(b"")
            return
        try:
            voters = self._next_voters(pending)
        except VoterChangeError as error:
            self._change = None
            pending.completion(error)
            return
        if voters is None:
            return
        self._change = None
        index = self.last_index + 1
        self._folder.journal.add(VOTERS + voters.encode(), index, self.term)
        self._pending[index] = pending.completion
        self._library.adopt_voters()

    def _next_voters(self, pending: _PendingChange) -> VoterSet | None:
        """Returns the voters after a change; None if it must wait.

        :raises VoterChangeError: there is nothing to wait for
        """
        change = pending.change
        library = self._library
        change.check(self.voters)
        node_id = change.voter.node_id
        if change.removes:
            if node_id == self._node_id:
                self.hand_over(())
                return None  # the end of the leadership completes the change; an aborted transfer is tried again
        else:
            new_voter = self._caught_up(pending)
            if new_voter is None:
                return None
            change = replace(change, voter=new_voter)
        if others := library.learners - {node_id}:
            raise VoterChangeError(
                ErrorCode.POLICY_VIOLATION, f"controller {min(others)} is being readmitted; wait until it votes again"
            )
        voters = change.apply(self.voters.at(places(self.met.values(), joined=True)))
        live = {*library.live_voters(), *(() if change.removes else (node_id,))}
        if not is_majority(live, voters.voters):
            if self._clock.monotonic_ms() - pending.asked_ms < _CHANGE_WAIT_MS:
                return None
            raise VoterChangeError(
                ErrorCode.POLICY_VIOLATION,
                f"of the controllers {', '.join(map(str, voters.voters))}, too few are running; the quorum would stop",
            )
        return voters

    def _caught_up(self, pending: _PendingChange) -> Voter | None:
        """Returns the new voter; None until it has copied the log. The last round must be shorter than an election."""
        wanted = pending.change.voter
        now_ms = self._clock.monotonic_ms()
        observer = self.observers.get(wanted.node_id)
        if observer is None or (
            not pending.change.any_directory and observer.voter.directory_id != wanted.directory_id
        ):
            if now_ms - pending.asked_ms < _CHANGE_WAIT_MS:
                return None
            raise VoterChangeError(
                ErrorCode.RESOURCE_NOT_FOUND,
                f"controller {wanted.node_id} does not follow the log yet"
                + ("" if observer is None else " with this directory id")
                + "; format its folder with `klamm node format join --config FILE`, and start it first",
            )
        if observer.heard_at <= pending.asked_ms / 1000:  # it may have died, and the quorum would then need its vote
            if now_ms - pending.asked_ms < _CHANGE_WAIT_MS:
                return None
            raise VoterChangeError(
                ErrorCode.RESOURCE_NOT_FOUND, f"controller {wanted.node_id} does not answer; start it, and try again"
            )
        if observer.is_learner:  # it would have to be admitted by a majority that may need its own vote
            raise VoterChangeError(
                ErrorCode.POLICY_VIOLATION,
                f"controller {wanted.node_id} was readmitted, but has no vote to get back; empty its folder, and "
                "format it with `klamm node format join --config FILE`",
            )
        if observer.match_index < pending.target_index:
            return None
        if now_ms - pending.round_ms >= self._config.election_timeout_ms_min:
            pending.target_index = self.commit_index
            pending.round_ms = now_ms
            return None
        own = observer.voter
        return replace(own, host=wanted.host or own.host, port=wanted.port or own.port)

    def extend_timeouts(self, allowance_ms: int) -> None:
        """Lets the other controllers be silent for this much longer than the configuration says, from now on."""
        self._library.extend_timeouts(allowance_ms / 1000)

    def step(self) -> list[tuple[NodeId, RaftMessage]]:
        """Ticks, syncs, and returns the messages to send."""
        return self.tick() + self.sync()

    def tick(self) -> list[tuple[NodeId, RaftMessage]]:
        """Does the first half of a step.

        The messages it returns may be sent before `sync`, so that the disks of the leader and its followers work at the
        same time (Raft thesis, 10.2.1).
        """
        library = self._library
        library.doTick(0.0)
        if self._change is not None and self._transfer is None:
            self._advance_change(self._change)
        if self._transfer is not None:
            self._advance_transfer(self._transfer)
        if (
            self._entries_since_snapshot >= self._config.snapshot_entries_max
            or self._bytes_since_snapshot >= self._config.snapshot_bytes_max
            or (self._entries_since_snapshot and self._state_machine.wants_snapshot())
        ):
            self._entries_since_snapshot = self._bytes_since_snapshot = 0
            library.forceLogCompaction()
        library.send_what_is_new()
        self._note_role()
        outbox: list[tuple[NodeId, RaftMessage]] = library.outbox
        # A response promises that entries are on disk. Other messages depend only on term and vote, which are.
        library.outbox = [item for item in outbox if item[1].HasField("next_node_index")]
        return [item for item in outbox if not item[1].HasField("next_node_index")]

    def sync(self) -> list[tuple[NodeId, RaftMessage]]:
        """Does the second half of a step: syncs the journal, and returns the messages that had to wait for that."""
        self._library.sync()
        now = self._clock.monotonic_ms()
        if now - self._marked_at_ms >= _MARK_INTERVAL_MS:
            self._marked_at_ms = now
            self._folder.journal.mark_synced()
        outbox: list[tuple[NodeId, RaftMessage]] = self._library.outbox
        self._library.outbox = []
        return outbox

    def next_step_s(self) -> float:
        """Returns the time, in seconds of the clock, at which `step` must be called even without any input."""
        tick_s = float(self._library.next_tick_s())
        return tick_s if self._transfer is None else min(tick_s, self._transfer.deadline_ms / 1000)

    @property
    def is_file_check_due(self) -> bool:
        """True if `repair_files` should be called soon."""
        return self._snapshots.is_check_due

    def repair_files(self) -> list[str]:
        """Writes the files again that are damaged or missing, from memory (rule 25). Returns their names."""
        return [*self._folder.repair(), *([SnapshotStore.FILE_NAME] if self._snapshots.repair() else [])]

    def take_role_changes(self) -> list[tuple[RaftRole, int]]:
        """Returns the changes of (role, term) since the last call, in order."""
        events, self._events = self._events, []
        return events

    def close(self) -> None:
        """Stops the node. Nothing is written any more."""
        self._fail_pending()
        self._folder.close()

    # Called by the library.

    def apply_entry(self, entry: Entry) -> None:
        """Applies an entry. It is called once for every committed entry, in order."""
        data, index, term = entry
        result = b""
        if data.startswith(REGULAR):
            result = self._state_machine.apply(data[1:], index, term)
        self._entries_since_snapshot += 1
        self._bytes_since_snapshot += len(data)
        if term == self.term and index == self._library.no_op_index and self._leads():
            self._announced_term = term
        completion = self._pending.pop(index, None)
        if completion is not None:
            completion(result)

    def restore(self, snapshot: Snapshot) -> None:
        """Restores the state from a snapshot, at the start and when the leader has sent one."""
        self._state_machine.restore(snapshot.state)
        self._entries_since_snapshot = self._bytes_since_snapshot = 0

    def leadership_lost(self) -> None:
        """Fails the pending requests when this node no longer leads, for whatever reason."""
        if self._announced_term is not None:
            self._announced_term = None
            if self._reported_role is RaftRole.LEADER:
                self._report(RaftRole.FOLLOWER)
        self._fail_pending()

    def _leads(self) -> bool:
        return bool(self._library.raft_state == LEADER)

    def _note_role(self) -> None:
        if self.role is not self._reported_role:
            self._report(self.role)

    def _report(self, role: RaftRole) -> None:
        self._reported_role = role
        self._events.append((role, self.term))
        logger.info("raft_role_changed node=%d role=%s term=%d", self._node_id, role.value, self.term)

    def _fail_pending(self) -> None:
        pending, self._pending = self._pending, {}
        for completion in pending.values():
            completion(OutcomeUnknownError("leadership was lost after the command was appended"))
        transfer, self._transfer = self._transfer, None
        for proposal in () if transfer is None else transfer.held:
            proposal.completion(NotRaftLeaderError(None))
        change, self._change = self._change, None
        if change is not None:
            change.completion(NotRaftLeaderError(None))
