"""Slow work on a controller: messages that arrive in that time wait unread, and do not count as silence.

The death of a broker with ten thousand partitions is one command. On a busy machine every controller works on it for
longer than an election time-out, all at the same time. A busy or failing disk may also take seconds for one sync.
"""

from pathlib import Path
from random import Random

import pytest
from harness.memory_disk import MemoryDisk
from klamm.controller.raft.contract import RaftConfig, RaftRole
from klamm.controller.raft.durable_files import JournalFile
from klamm.controller.raft.snapshot_store import SnapshotStore
from klamm.proto.raft_pb2 import RequestVote
from simulator.worlds.quorum import FOLDER, LogMachine
from unit.controller.raft.raft_by_hand import Node, entries

CONFIG = RaftConfig()
SLOW_MS = 5_000


class SlowMachine(LogMachine):
    """Applies every command slowly."""

    node: Node

    def apply(self, command: bytes, index: int, term: int) -> bytes:
        self.node.clock.now_ms += SLOW_MS
        return super().apply(command, index, term)


class SlowDisk(MemoryDisk):
    """Syncs slowly once `node` is set."""

    node: Node | None = None

    def open(self, path: Path) -> JournalFile:
        handle = super().open(path)
        sync = handle.sync

        def sync_slowly() -> None:
            if self.node is not None:
                self.node.clock.now_ms += SLOW_MS
            sync()

        handle.sync = sync_slowly  # type: ignore[method-assign]
        return handle


@pytest.fixture
def leader_on_a_slow_disk() -> Node:
    disk = SlowDisk(Random(1))
    node = Node(disk=disk)
    node.lead()
    disk.node = node
    return node


@pytest.fixture
def node() -> Node:
    machine = SlowMachine()
    machine.node = Node(machine=machine)
    return machine.node


def pass_time(node: Node, milliseconds: int) -> None:
    """Lets time pass on a node whose event loop is not busy."""
    end_ms = node.clock.now_ms + milliseconds
    while node.clock.now_ms < end_ms:
        node.core.step()
        node.clock.now_ms = min(end_ms, node.clock.now_ms + 50)
    node.core.step()


def test_a_leader_goes_on_leading(node: Node) -> None:
    node.lead()
    node.core.propose(b"slow", lambda _: None)
    node.core.step()
    node.ack(1)
    assert node.core.last_applied == node.core.last_index
    node.core.step()
    roles = [node.core.role]
    pass_time(node, CONFIG.leader_fallback_timeout_ms + 1)
    roles.append(node.core.role)
    assert roles == [RaftRole.LEADER, RaftRole.FOLLOWER]


def test_a_follower_asks_for_no_election(node: Node) -> None:
    node.append([], (1, 0), 1)
    node.append(entries(2, 2), (1, 0), 2)
    assert node.core.last_applied == 2
    assert not any(message.HasField("request_vote") for _, message in node.core.step())
    node.clock.now_ms += CONFIG.election_timeout_ms_max + 1
    assert any(message.HasField("request_vote") for _, message in node.core.step())


def test_a_follower_knows_its_leader(node: Node) -> None:
    """Nor does it help another node to win an election."""
    node.append(entries(2, 2), (1, 0), 2)
    request = RequestVote(term=9, last_log_index=9, last_log_term=9, pre_vote=True)
    ((_, response),) = node.receive(2, request_vote=request)
    assert response.vote_granted.refused
    node.clock.now_ms += CONFIG.election_timeout_ms_min + 1
    assert [
        message.vote_granted.refused
        for _, message in node.receive(2, request_vote=request)
        if message.HasField("vote_granted")
    ] == [False]


def test_a_leader_whose_disk_stalls_goes_on_leading(leader_on_a_slow_disk: Node) -> None:
    node = leader_on_a_slow_disk
    for command in (b"one", b"two"):
        node.core.propose(command, lambda _: None)
        node.core.step()
        node.core.tick()  # before it has read the messages that arrived in that time
        assert node.core.role is RaftRole.LEADER
        node.ack(1)
    assert node.core.last_applied == node.core.last_index
    pass_time(node, CONFIG.leader_fallback_timeout_ms + 1)
    assert node.core.role is RaftRole.FOLLOWER


def test_a_leader_that_is_isolated_steps_down_though_its_disk_is_busy_all_the_time(leader_on_a_slow_disk: Node) -> None:
    node = leader_on_a_slow_disk
    syncs = 0
    while node.core.role is RaftRole.LEADER:
        node.core.propose(b"nobody will know", lambda _: None)
        node.core.step()
        node.core.tick()
        syncs += 1
        assert syncs <= 2


def test_a_leader_goes_on_leading_while_it_takes_a_snapshot() -> None:
    class Machine(LogMachine):
        def snapshot(self) -> bytes:
            node.clock.now_ms += SLOW_MS
            return super().snapshot()

    node = Node(machine=Machine())
    node.lead()
    node.core.propose(b"x" * 100, lambda _: None)
    node.core.step()
    node.ack(1)
    node.core._library.forceLogCompaction()
    node.core.step()
    assert SnapshotStore.FILE_NAME in node.disk.names(FOLDER)
    node.core.step()
    assert node.core.role is RaftRole.LEADER


def test_a_leader_counts_the_lag_of_its_event_loop_up_to_a_limit(node: Node) -> None:
    node.lead()
    roles = []
    for lag_ms in (CONFIG.leader_fallback_timeout_ms + 200, 600):
        node.clock.now_ms += lag_ms
        node.core.step()
        roles.append(node.core.role)
    assert roles == [RaftRole.LEADER, RaftRole.FOLLOWER]


def test_a_leader_that_was_suspended_steps_down_at_once(node: Node) -> None:
    node.lead()
    node.clock.now_ms += CONFIG.election_timeout_ms_max
    node.core.step()
    assert node.core.role is RaftRole.FOLLOWER


def test_the_leader_of_a_large_state_waits_longer_for_responses(node: Node) -> None:
    node.lead()
    node.core.extend_timeouts(SLOW_MS)
    roles = []
    for silence_ms in (SLOW_MS, CONFIG.election_timeout_ms_max):
        node.clock.now_ms += silence_ms
        node.core.step()
        roles.append(node.core.role)
    assert roles == [RaftRole.LEADER, RaftRole.FOLLOWER]


def test_the_follower_of_a_large_state_waits_longer_for_its_leader(node: Node) -> None:
    node.append([], (1, 0), 1)
    node.core.extend_timeouts(SLOW_MS)
    node.clock.now_ms += SLOW_MS
    assert not any(message.HasField("request_vote") for _, message in node.core.step())
    node.clock.now_ms += CONFIG.election_timeout_ms_max + 1
    assert any(message.HasField("request_vote") for _, message in node.core.step())
