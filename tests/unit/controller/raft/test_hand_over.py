"""Elections without a time-out: a leader hands over to another voter (rule 31), or dies and voters take turns."""

from pathlib import Path

import pytest
from klamm.controller.raft.contract import NotRaftLeaderError, RaftConfig, RaftRole
from klamm.controller.raft.voters import Voter, VoterChange
from klamm.proto.identifiers import NodeId
from klamm.proto.raft_pb2 import AppendEntries, NextNodeIndex, RaftMessage, RequestVote, TimeoutNow
from unit.controller.raft.raft_by_hand import Node, entries
from unit.controller.raft.raft_quorum import NO_HEARTBEATS, Quorum, run_quorum

Results = list[bytes | Exception]


def asked(messages: list[tuple[NodeId, RaftMessage]]) -> list[int]:
    return [node_id for node_id, message in messages if message.HasField("timeout_now")]


def acknowledge(node: Node, sender: int) -> list[int]:
    """Acks the whole log, and returns the voters that are then sent TimeoutNow."""
    ack = NextNodeIndex(term=node.core.term, next_node_index=node.core.last_index + 1, success=True)
    return asked(node.receive(sender, next_node_index=ack))


def handing_over() -> Node:
    """A leader that has sent TimeoutNow to controller 1."""
    node = Node()
    node.lead()
    assert node.core.hand_over(()) == 1
    assert asked(node.core.step()) == [1]
    return node


def lead_for(node: Node, duration_ms: int) -> None:
    """Lets time pass, in which controller 2 keeps responding."""
    for passed_ms in range(0, duration_ms, 50):  # in steps, because a leader does not count its own lag
        node.clock.now_ms += min(50, duration_ms - passed_ms)
        node.ack(2)


def depose(node: Node) -> None:
    term = node.core.term
    vote = RequestVote(term=term + 1, last_log_index=node.core.last_index, last_log_term=term)
    assert any(message.HasField("vote_granted") for _, message in node.receive(1, request_vote=vote))


@pytest.mark.rules("31")
def test_the_transferee_is_brought_up_to_date_before_it_is_asked() -> None:
    node = Node()
    assert node.core.hand_over(()) is None  # it does not lead
    node.lead()
    node.ack(2)
    node.core.propose(b"x", lambda _: None)
    assert node.core.hand_over({NodeId(1), NodeId(2)}) is None
    assert node.core.hand_over({NodeId(1)}) == 2
    assert not asked(node.core.step())
    assert not acknowledge(node, 1)
    assert acknowledge(node, 2) == [2]
    assert node.core.role is RaftRole.LEADER  # until another has won


@pytest.mark.rules("31")
def test_appended_proposals_are_committed_before_the_transferee_is_asked() -> None:
    node, results = Node(nodes=5), Results()
    node.lead()
    node.core.propose(b"x", results.append)
    assert node.core.hand_over(()) == 1
    node.core.step()
    assert not acknowledge(node, 1)
    assert acknowledge(node, 2) == [1]
    assert results == [b"done x"]


@pytest.mark.rules("31")
def test_held_proposals_are_refused_when_the_transferee_takes_over() -> None:
    node, results = handing_over(), Results()
    log = node.log
    node.core.propose(b"x", results.append)
    node.core.step()
    assert not results
    depose(node)
    assert [type(result) for result in results] == [NotRaftLeaderError]
    assert node.log == log


@pytest.mark.rules("31")
def test_held_proposals_are_refused_when_the_node_stops() -> None:
    node, results = handing_over(), Results()
    node.core.propose(b"x", results.append)
    node.core.close()
    assert [type(result) for result in results] == [NotRaftLeaderError]


@pytest.mark.rules("31")
def test_held_proposals_are_appended_in_order_after_an_election_timeout() -> None:
    node, results = handing_over(), Results()
    proposals = [node.core.propose(command, results.append) for command in (b"x", b"abandoned", b"y")]
    node.core.abandon(proposals[1])
    lead_for(node, RaftConfig().election_timeout_ms_min - 1)
    assert node.core.hand_over(()) == 1  # the same transfer, with the same deadline
    assert [proposal.index for proposal in proposals] == [None, None, None]
    assert node.core.next_step_s() == (node.clock.now_ms + 1) / 1000
    lead_for(node, 1)
    node.core.propose(b"z", results.append)
    node.core.step()
    node.ack(2)
    assert results == [b"done x", b"done y", b"done z"]
    assert [command for _, command in node.machine.applied] == ["x", "y", "z"]


@pytest.mark.rules("31")
def test_neither_a_learner_nor_a_change_of_voters_appends_during_a_transfer() -> None:
    node, results = handing_over(), Results()
    log = node.log
    node.core.change_voters(VoterChange(Voter(NodeId(2)), removes=True, any_directory=True), results.append)
    node.core.step()
    node.receive(2, next_node_index=NextNodeIndex(term=node.core.term, next_node_index=2, reset=True, learner_id=7))
    assert node.log == log
    depose(node)
    assert [type(result) for result in results] == [NotRaftLeaderError]


def test_the_removal_of_the_leader_is_refused_only_when_another_one_takes_over() -> None:
    node, results = Node(), Results()
    node.lead()
    node.core.change_voters(VoterChange(Voter(NodeId(0)), removes=True, any_directory=True), results.append)
    assert asked(node.core.step()) == [1]
    assert not results  # its client would find the same leader again
    depose(node)
    assert [type(result) for result in results] == [NotRaftLeaderError]


def test_timeout_now_is_repeated_once_per_heartbeat_interval() -> None:
    node = handing_over()
    assert not asked(node.core.step())
    node.clock.now_ms += RaftConfig().heartbeat_interval_ms
    assert asked(node.core.step()) == [1]


def test_a_silent_voter_is_no_transferee() -> None:
    node = Node()
    node.lead()
    lead_for(node, RaftConfig().leader_fallback_timeout_ms + 1)
    assert node.core.hand_over({NodeId(2)}) is None


def test_a_voter_that_lacks_committed_entries_is_the_second_choice() -> None:
    node = Node()
    node.lead()
    node.core.propose(b"x", lambda _: None)
    node.core.step()
    node.ack(2)
    node.clock.now_ms += 10
    node.ack(1, next_index=node.core.last_index)
    assert node.core.hand_over(()) == 2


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


@pytest.mark.job("slow")
def test_another_controller_leads_without_a_time_out(tmp_path: Path) -> None:
    async def test(quorum: Quorum) -> None:
        await quorum.start()
        leader = await quorum.leader()
        await quorum.connected()
        await leader.propose(b"one", timeout_ms=5_000)
        await quorum.until(lambda: all(leader.lag_of(node_id) == 0 for node_id in quorum.voters), "acks")
        avoided = next(node_id for node_id, node in quorum.nodes.items() if node is not leader)
        transferee = leader.hand_over({avoided})
        assert transferee is not None
        with pytest.raises(NotRaftLeaderError):
            await leader.propose(b"held", timeout_ms=5_000)
        await quorum.until(lambda: quorum.nodes[transferee].role is RaftRole.LEADER, "the transferee does not lead")
        assert leader.role is RaftRole.FOLLOWER
        await quorum.nodes[transferee].propose(b"two", timeout_ms=5_000)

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


def test_the_first_voter_of_a_new_quorum_on_one_machine_campaigns_as_soon_as_it_is_connected() -> None:
    node = Node(config=RaftConfig(first_election_turn_ms=50))
    node.core.connection_changed(NodeId(1), True)
    node.clock.now_ms += 6
    assert any(message.HasField("request_vote") for _, message in node.core.step())
