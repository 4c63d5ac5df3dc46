"""Elections without a time-out: a leader hands over to a voter with the whole log, or dies and voters take turns."""

from __future__ import annotations

from pathlib import Path

import pytest
from klamm.controller.raft.contract import RaftConfig, RaftRole
from klamm.proto.identifiers import NodeId
from klamm.proto.raft_pb2 import AppendEntries, RaftMessage, TimeoutNow
from unit.controller.raft.raft_by_hand import Node, entries
from unit.controller.raft.raft_quorum import NO_HEARTBEATS, Quorum, run_quorum


def asked(messages: list[tuple[NodeId, RaftMessage]]) -> list[int]:
    return [node_id for node_id, message in messages if message.HasField("timeout_now")]


def test_a_leader_asks_a_voter_that_has_every_entry() -> None:
    node = Node()
    assert node.core.hand_over(()) is None  # it does not lead
    node.lead()
    node.core.propose(b"x", lambda _: None)
    node.core.step()
    assert node.core.hand_over(()) is None
    node.ack(2)
    assert node.core.hand_over({NodeId(2)}) is None
    assert node.core.hand_over({NodeId(1)}) == 2
    assert asked(node.core.step()) == [2]
    assert node.core.role is RaftRole.LEADER  # until another has won


def test_of_two_voters_it_asks_the_one_that_it_heard_last() -> None:
    node = Node()
    node.lead()
    node.ack(1)
    node.clock.now_ms += 10
    node.ack(2)
    assert node.core.hand_over(()) == 2


def test_a_follower_campaigns_at_once_if_its_leader_asks() -> None:
    node = Node()
    node.append(entries(2, 3), (1, 0), commit=1)
    for sender, term in ((2, 1), (1, 0), (1, 2)):  # not the leader, and other terms
        assert not node.receive(sender, timeout_now=TimeoutNow(term=term))
        assert node.core.term == 1
    node.core.receive(NodeId(1), RaftMessage(sender_id=1, timeout_now=TimeoutNow(term=1)))
    sent = node.append([], (3, 1), commit=3)  # a heartbeat that was under way does not stop it
    votes = [message.request_vote for _, message in sent if message.HasField("request_vote")]
    assert [(vote.term, vote.pre_vote) for vote in votes] == [(2, False), (2, False)]


def test_another_controller_leads_without_a_time_out(tmp_path: Path) -> None:
    async def test(quorum: Quorum) -> None:
        await quorum.start()
        leader = await quorum.leader()
        await quorum.connected()
        await leader.propose(b"one", timeout_ms=5_000)
        await quorum.until(lambda: all(leader.lag_of(node_id) == 0 for node_id in quorum.voters), "acks")
        avoided = next(node_id for node_id, node in quorum.nodes.items() if node is not leader)
        heir = leader.hand_over({avoided})
        assert heir is not None
        await quorum.until(lambda: quorum.nodes[heir].role is RaftRole.LEADER, "the heir does not lead")
        assert leader.role is RaftRole.FOLLOWER
        await quorum.nodes[heir].propose(b"two", timeout_ms=5_000)

    run_quorum(tmp_path, test, config=NO_HEARTBEATS)


@pytest.mark.parametrize(("nodes", "leader", "turn"), [(3, 2, 0), (3, 1, 1), (5, 4, 0), (5, 3, 1), (5, 1, 3)])
def test_after_the_death_of_the_leader_each_voter_campaigns_early_in_its_turn(
    nodes: int, leader: int, turn: int
) -> None:
    node = Node(nodes=nodes)
    node.receive(leader, append_entries=AppendEntries(term=1))
    node.core.connection_changed(NodeId(leader), False)
    lost_ms = node.clock.now_ms
    while not any(message.HasField("request_vote") for _, message in node.core.step()):
        node.clock.now_ms += 1
    turn_ms = RaftConfig().lost_leader_timeout_ms_max / (nodes - 1)
    assert turn + 0.1 <= (node.clock.now_ms - lost_ms) / turn_ms <= turn + 0.25
