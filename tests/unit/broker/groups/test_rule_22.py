"""Rule 22: in one generation no partition has two owners.

The coordinator passes the leader's assignment on without reading it. So it accepts one assignment per generation, and
sends it to members only once the log has committed it. tests/simulator/tests/test_classic_groups.py tests the same
under random faults.
"""

import pytest
from harness.classic_groups import LATER, SESSION_MS, Shell, join, new_member, settle, stable, sync
from klamm.broker.groups.group_request import GroupState, JoinResult
from klamm.broker.groups.records import parse_group_metadata
from klamm.proto.errors import ErrorCode


def completing(shell: Shell) -> list[JoinResult]:
    """A leader and a follower that have joined but not synced."""
    calls = [shell.join(join(result.member_id)) for result in stable(shell, 2)]
    return [call.response for call in calls]


@pytest.mark.rules("22")
def test_no_member_gets_an_assignment_before_it_is_committed() -> None:
    shell = Shell()
    leader, follower = completing(shell)
    early = shell.sync(sync(follower))
    mine = shell.sync(sync(leader, {follower.member_id: b"0", leader.member_id: b"1"}))
    late = shell.sync(sync(follower))
    assert early.response.error is ErrorCode.REBALANCE_IN_PROGRESS, "the same member asked again"
    assert mine.response is late.response is LATER
    assert shell.group.state is GroupState.COMPLETING_REBALANCE
    shell.commit()
    assert (mine.response.assignment, late.response.assignment) == (b"1", b"0")


@pytest.mark.rules("22")
def test_a_generation_has_one_assignment_whatever_its_leader_says_later() -> None:
    shell = Shell()
    leader, follower = completing(shell)
    shell.sync(sync(leader, {leader.member_id: b"0", follower.member_id: b"1"}))
    assert shell.join(join(leader.member_id)).response.members, "its answer was lost, and it decides again"
    mine = shell.sync(sync(leader, {leader.member_id: b"1", follower.member_id: b"0"}))
    theirs = shell.sync(sync(follower))
    shell.commit()
    assert (mine.response.assignment, theirs.response.assignment) == (b"0", b"1")
    again = shell.sync(sync(leader, {leader.member_id: b"1", follower.member_id: b"0"}))
    assert again.response.assignment == b"0"
    in_log = [parse_group_metadata(record.value) for record in shell.log if record.value is not None]
    assert [metadata.generation for metadata in in_log].count(leader.generation_id) == 1


@pytest.mark.rules("22")
def test_a_followers_assignment_is_not_taken() -> None:
    shell = Shell()
    leader, follower = completing(shell)
    waits = shell.sync(sync(follower, {follower.member_id: b"0", leader.member_id: b""}))
    assert waits.response is LATER
    assert not shell.waiting


@pytest.mark.rules("22")
def test_a_stale_leaders_assignment_is_refused() -> None:
    shell = Shell()
    leader, follower = completing(shell)
    waits = shell.join(join(follower.member_id, protocols=(("range", b"new"),)))
    shell.advance(SESSION_MS)
    assert waits.response.leader == follower.member_id
    stale = shell.sync(sync(leader, {leader.member_id: b"0"}))
    assert stale.response.error is ErrorCode.UNKNOWN_MEMBER_ID
    stale = shell.sync(sync(waits.response, {}, generation_id=leader.generation_id))
    assert stale.response.error is ErrorCode.ILLEGAL_GENERATION
    assert not shell.waiting


@pytest.mark.rules("22")
def test_no_member_gets_an_assignment_that_is_committed_too_late() -> None:
    shell = Shell()
    leader, follower = completing(shell)
    late = shell.sync(sync(leader, {leader.member_id: b"old", follower.member_id: b"old"}))
    new_member(shell)
    assert late.response.error is ErrorCode.REBALANCE_IN_PROGRESS
    waits = shell.join(join(leader.member_id))
    shell.commit()
    assert shell.group.state is GroupState.PREPARING_REBALANCE
    assert waits.response is LATER
    assert {member.assignment for member in shell.group.described().members} == {b""}


@pytest.mark.rules("22")
def test_a_new_coordinator_goes_on_with_the_assignment_of_the_log() -> None:
    shell = Shell()
    results = stable(shell, 3)
    before = {member.member_id: member.assignment for member in shell.group.described().members}
    shell.reload()
    assignments = {
        result.member_id: shell.sync(sync(result, {"client-1": b"?"})).response.assignment for result in results
    }
    assert assignments == before
    again = shell.join(join(results[0].member_id))
    others = [shell.join(join(result.member_id)) for result in results[1:]]
    assert again.response.generation_id == results[0].generation_id + 1
    assert len(set(settle(shell, [again.response, *(call.response for call in others)]))) == 3
