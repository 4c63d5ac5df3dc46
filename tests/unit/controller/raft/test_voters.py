"""The voters in the log of a quorum, and which changes of them make sense."""

import pytest
from klamm.controller.raft.contract import VoterChangeError
from klamm.controller.raft.voters import VOTERS_MAX, Voter, VoterChange, VoterHistory, VoterSet, is_majority
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import NodeId

OLD, NEW = b"o" * 16, b"n" * 16


def voter(node_id: int, directory_id: bytes = b"") -> Voter:
    return Voter(NodeId(node_id), directory_id, f"host-{node_id}", 9292)


THREE = VoterSet.of([voter(0), voter(1), voter(2, OLD)])


def test_voters_come_back_from_their_bytes_in_the_same_order() -> None:
    mixed = VoterSet.of([voter(2, OLD), voter(0), voter(1)], b"request")
    assert list(mixed.voters) == [0, 1, 2]
    assert VoterSet.decode(mixed.encode()) == mixed


@pytest.mark.parametrize("data", [b"", b"\xff\xff", VoterSet.of([voter(1)]).encode() * 2])
def test_bytes_that_name_no_voters_or_one_twice_are_rejected(data: bytes) -> None:
    with pytest.raises(ValueError, match="voters"):
        VoterSet.decode(data)


@pytest.mark.parametrize(
    ("change", "error"),
    [
        (VoterChange(voter(3, NEW)), None),
        (VoterChange(voter(2, NEW)), ErrorCode.DUPLICATE_VOTER),  # the lost disk must be removed first
        (VoterChange(voter(2, OLD)), ErrorCode.DUPLICATE_VOTER),
        (VoterChange(voter(2, OLD), removes=True), None),
        (VoterChange(voter(1), removes=True), None),
        (VoterChange(voter(2), removes=True, any_directory=True), None),
        (VoterChange(voter(2, NEW), removes=True), ErrorCode.VOTER_NOT_FOUND),
        (VoterChange(voter(2), removes=True), ErrorCode.VOTER_NOT_FOUND),
        (VoterChange(voter(3, NEW), removes=True), ErrorCode.VOTER_NOT_FOUND),
    ],
)
def test_a_voter_is_a_controller_with_its_disk(change: VoterChange, error: ErrorCode | None) -> None:
    if error is None:
        change.check(THREE)
        after = change.apply(THREE).voters.keys()
        assert after == THREE.voters.keys() ^ {change.voter.node_id}
        return
    with pytest.raises(VoterChangeError) as refused:
        change.check(THREE)
    assert refused.value.error_code is error


def test_a_quorum_has_at_least_one_voter_and_not_too_many() -> None:
    alone, many = VoterSet.of([voter(0)]), VoterSet.of(map(voter, range(VOTERS_MAX)))
    for change, voters in ((VoterChange(voter(0), removes=True), alone), (VoterChange(voter(99, NEW)), many)):
        with pytest.raises(VoterChangeError) as refused:
            change.check(voters)
        assert refused.value.error_code is ErrorCode.POLICY_VIOLATION


def test_the_newest_set_in_the_log_counts_until_it_is_truncated() -> None:
    history = VoterHistory()
    assert (history.newest, history.at(100)) == (None, b"")
    history.add(5, b"five")
    history.add(9, b"nine")
    assert (history.newest, history.at(4), history.at(8), history.at(9)) == ((9, b"nine"), b"", b"five", b"nine")
    history.truncate_from(9)
    assert history.newest == (5, b"five")


def test_a_snapshot_replaces_what_came_before_its_end() -> None:
    history = VoterHistory()
    for index in (5, 9, 12):
        history.add(index, str(index).encode())
    history.begin_with(10, b"9")
    assert (history.newest, history.at(10), history.at(9)) == ((12, b"12"), b"9", b"")
    history.truncate_from(11)
    assert history.newest == (10, b"9")


@pytest.mark.parametrize(("some", "voters", "enough"), [({0, 1}, range(3), True), ({0, 1, 9}, range(4), False)])
def test_only_voters_make_a_majority(some: set[int], voters: range, enough: bool) -> None:
    assert is_majority(set(map(NodeId, some)), list(map(NodeId, voters))) is enough
