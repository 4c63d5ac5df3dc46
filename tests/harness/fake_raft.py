"""A Raft node that commits at once, and changes its role or fails when a test says so."""

import asyncio
from collections.abc import Callable

from klamm.cluster.features import METADATA_VERSION
from klamm.controller.raft.contract import ENTRY_BYTES_MAX, NotRaftLeaderError, OutcomeUnknownError, RaftRole
from klamm.controller.raft.reconfiguration import Observer
from klamm.controller.raft.voters import Voter, VoterChange
from klamm.controller.state_machine import MetadataStateMachine
from klamm.proto.command_pb2 import Command
from klamm.proto.identifiers import NodeId


class FakeRaft:
    """The methods of `RaftNode` that services use."""

    def __init__(self, machine: MetadataStateMachine) -> None:
        self.machine = machine
        self.role = RaftRole.FOLLOWER
        self.term = 0
        self.leader_id: NodeId | None = None
        self.commit_index = 0
        self.is_voter = True
        self.quorum_id = "klamm"
        self.participants = (NodeId(0),)
        self.voters = {NodeId(node): Voter(NodeId(node), b"", "127.0.0.1", 1 + node) for node in range(2)}
        self.observers: dict[NodeId, Observer] = {}
        self.changes: list[VoterChange] = []
        self.decision_version_of_all = METADATA_VERSION
        self.proposed: list[Command] = []
        self.entries: list[bytes] = []
        self.last_timeout_ms = 0
        """How long the last proposal was allowed to take."""
        self.fail_next: list[Exception] = []
        self.apply_before_failing = False
        self.stuck: asyncio.Event | None = None
        self.on_role_change: Callable[[RaftRole, int], None] = lambda role, term: None

    @property
    def last_index(self) -> int:
        return self.commit_index

    def lag_of(self, node_id: NodeId) -> int | None:
        return 3 if self.role is RaftRole.LEADER else None

    def times_of(self, node_id: NodeId, *, is_observer: bool = False) -> tuple[int | None, int | None]:
        return (9_000, 9_000 - 2_000 * node_id) if self.role is RaftRole.LEADER else (None, None)

    def is_reachable(self, node_id: NodeId) -> bool:
        return False

    def lead(self) -> None:
        """The node wins an election."""
        self.term += 1
        self.role = RaftRole.LEADER
        self.leader_id = NodeId(0)
        self.on_role_change(self.role, self.term)

    def follow(self, leader_id: int) -> None:
        """Another node wins the election."""
        self.term += 1
        self.role = RaftRole.FOLLOWER
        self.leader_id = NodeId(leader_id)
        self.on_role_change(self.role, self.term)

    async def propose(self, command: bytes, *, timeout_ms: int) -> bytes:
        self.last_timeout_ms = timeout_ms
        if self.role is not RaftRole.LEADER:
            raise NotRaftLeaderError(self.leader_id)
        if len(command) > ENTRY_BYTES_MAX:
            raise ValueError("as RaftCore says it")
        own = self.machine.own_decisions.get(command)
        proposed = Command()
        proposed.CopyFrom(Command.FromString(command) if own is None else own[1].command)
        if self.stuck is not None:
            await self.stuck.wait()
        self.entries.append(command)
        self.proposed.append(proposed)
        failure = self.fail_next.pop(0) if self.fail_next else None
        if failure is not None and not self.apply_before_failing:
            raise failure
        self.commit_index += 1
        response = self.machine.apply(command, self.commit_index, self.term)
        await asyncio.sleep(0)
        if failure is not None:
            raise failure
        return response

    async def change_voters(self, change: VoterChange, *, timeout_ms: int) -> None:
        if self.role is not RaftRole.LEADER:
            raise NotRaftLeaderError(self.leader_id)
        self.changes.append(change)
        if self.fail_next:
            raise self.fail_next.pop(0)


OUTCOME_UNKNOWN = OutcomeUnknownError("a test says so")
