"""A quorum whose voters change, one situation at a time. Random ones are in simulator/tests/test_changing_quorum.py."""

import pytest
from klamm.controller.raft.contract import RaftRole, VoterChangeError
from klamm.controller.raft.voters import Voter, VoterChange
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import NodeId
from simulator.worlds.changing_quorum import ChangingQuorum
from simulator.worlds.quorum import Controller

NEW = NodeId(3)


def quorum(nodes: int = 3) -> ChangingQuorum:
    network = ChangingQuorum(1, nodes=nodes)
    for node_id in network.voters:
        network.start(node_id)
    assert network.run(5_000, lambda: network.leader() is not None)
    return network


def led(network: ChangingQuorum) -> Controller:
    leader = network.leader()
    assert leader is not None and leader.core is not None
    return leader


def commit(network: ChangingQuorum, command: str) -> bool:
    return network.propose(command) and network.run(2_000, lambda: command in network.acked.values())


def added(network: ChangingQuorum, node_id: NodeId) -> bool:
    done = network.changes.get("done", 0)
    return network.add(node_id) and network.run(5_000, lambda: network.changes.get("done", 0) > done)


def removed(network: ChangingQuorum, node_id: NodeId) -> bool:
    done = network.changes.get("done", 0)
    return network.remove(node_id) and network.run(5_000, lambda: network.changes.get("done", 0) > done)


def outcome(network: ChangingQuorum, change: VoterChange) -> bytes | Exception:
    outcomes: list[bytes | Exception] = []
    leader = led(network)
    assert leader.core is not None
    leader.core.change_voters(change, outcomes.append)
    network.propose("wakes the leader")
    assert network.run(10_000, lambda: bool(outcomes))
    return outcomes[0]


def test_a_controller_that_follows_does_not_count_before_it_is_added() -> None:
    network = quorum(nodes=1)
    network.join(NEW)
    assert network.run(5_000, lambda: NEW in led(network).core.observers)  # type: ignore[union-attr]
    network.kill(NEW)
    assert commit(network, "without it")
    network.start(NEW)
    assert added(network, NEW)
    network.kill(NEW)
    assert not commit(network, "needs it now")


def test_a_controller_that_has_just_died_gets_no_vote_although_it_has_the_whole_log() -> None:
    network = quorum(nodes=1)
    network.join(NEW)
    network.run(3_000)
    network.kill(NEW)
    refused = outcome(network, VoterChange(Voter(NEW), any_directory=True))
    assert isinstance(refused, VoterChangeError) and refused.error_code is ErrorCode.RESOURCE_NOT_FOUND
    assert commit(network, "the quorum goes on")


def test_a_new_controller_gets_the_log_before_it_gets_its_vote() -> None:
    network = quorum()
    for number in range(40):  # some of it is only in the snapshot
        assert commit(network, f"c{number}")
    network.join(NEW)
    network.isolate(NEW)
    network.add(NEW)
    network.run(1_000)
    assert NEW not in network.current_voters()
    network.heal()
    assert network.run(5_000, lambda: NEW in network.current_voters())
    machine = network.controllers[NEW].machine
    assert len(machine.applied) >= 40


def test_one_change_at_a_time() -> None:
    network = quorum()
    network.join(NEW)
    assert network.run(5_000, lambda: NEW in led(network).core.observers)  # type: ignore[union-attr]
    leader = led(network)
    others = [node_id for node_id in network.voters if node_id != leader.node_id]
    for other in (*others, NEW):
        network.broken.add((other, leader.node_id))  # nothing can be committed
    network.remove(others[0])
    network.run(50)
    assert len(leader.core.voters.voters) == 2  # type: ignore[union-attr]
    network.remove(others[1])
    network.run(50)
    assert len(leader.core.voters.voters) == 2  # type: ignore[union-attr]


def test_a_leader_hands_over_before_it_is_removed() -> None:
    network = quorum()
    before = led(network).node_id
    term = led(network).core.term  # type: ignore[union-attr]
    network.remove(before)
    assert network.run(1_000, lambda: network.leader() not in (None, network.controllers[before]))
    assert led(network).core.term == term + 1  # type: ignore[union-attr] # nobody waited for a timeout
    assert removed(network, before)
    network.settle()
    assert network.controllers[before].core.role is RaftRole.NON_VOTER  # type: ignore[union-attr]


def test_a_removed_controller_that_does_not_know_it_disturbs_nobody() -> None:
    network = quorum()
    gone = next(node_id for node_id in network.voters if node_id != led(network).node_id)
    network.kill(gone)
    network.run(500)
    assert removed(network, gone)
    leader, term = led(network).node_id, led(network).core.term  # type: ignore[union-attr]
    network.start(gone)
    assert network.run(5_000, lambda: network.controllers[gone].core.role is RaftRole.NON_VOTER)  # type: ignore[union-attr]
    assert (led(network).node_id, led(network).core.term) == (leader, term)  # type: ignore[union-attr]


def test_a_change_survives_snapshots_and_a_restart_of_all() -> None:
    network = quorum()
    network.join(NEW)
    assert added(network, NEW)
    gone = next(node_id for node_id in network.voters if node_id != led(network).node_id)
    assert removed(network, gone)
    for number in range(60):
        assert commit(network, f"c{number}")
    voters = network.current_voters()
    for node_id, controller in network.controllers.items():
        assert controller.folder is not None
        newest = controller.folder.journal.voters.newest
        assert newest is not None and newest[0] < controller.folder.journal.first_index  # the journal has lost it
        network.kill(node_id, power=True)
    for node_id in network.controllers:
        network.start(node_id)
    assert network.run(10_000, lambda: network.leader() is not None)
    assert network.current_voters() == voters
    assert voters.keys() == {0, 1, 2, 3} - {gone}
    network.settle()


def test_a_lost_disk_is_replaced_under_the_same_id() -> None:
    network = quorum()
    lost = next(node_id for node_id in network.voters if node_id != led(network).node_id)
    network.join(lost)
    network.run(1_000)
    refused = outcome(network, VoterChange(Voter(lost), removes=True, any_directory=True))
    assert refused == b""
    assert added(network, lost)
    network.settle()
    assert network.current_voters()[lost].directory_id


def test_a_repeated_request_is_answered_as_done() -> None:
    network = quorum()
    network.join(NEW)
    request = VoterChange(Voter(NEW), any_directory=True, request_id=b"r" * 16)
    assert outcome(network, request) == b""
    leader = led(network).node_id
    network.kill(leader)
    assert network.run(10_000, lambda: network.leader() is not None)
    assert outcome(network, request) == b""  # by the next leader, too
    with pytest.raises(VoterChangeError) as refused:
        outcome(network, VoterChange(Voter(NEW), any_directory=True, request_id=b"s" * 16))
    assert refused.value.error_code is ErrorCode.DUPLICATE_VOTER


def test_a_change_after_which_the_quorum_would_stop_is_refused() -> None:
    network = quorum()
    gone, other = (node_id for node_id in network.voters if node_id != led(network).node_id)
    network.kill(gone)
    network.run(1_000)
    refused = outcome(network, VoterChange(Voter(other), removes=True, any_directory=True))
    assert isinstance(refused, VoterChangeError) and refused.error_code is ErrorCode.POLICY_VIOLATION
    assert commit(network, "goes on")


def test_a_controller_that_does_not_follow_cannot_be_added() -> None:
    network = quorum()
    refused = outcome(network, VoterChange(Voter(NEW), any_directory=True))
    assert isinstance(refused, VoterChangeError) and refused.error_code is ErrorCode.RESOURCE_NOT_FOUND
