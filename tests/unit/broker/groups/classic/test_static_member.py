"""Static members (KIP-345, KIP-814): an instance returns with a new member id and keeps its place in the group."""

from typing import Any

import pytest
from harness.classic_groups import (
    LATER,
    SESSION_MS,
    Shell,
    assign,
    commit,
    join,
    leave,
    new_member,
    settle,
    stable,
    sync,
)
from klamm.broker.groups.group_request import GroupState, JoinResult
from klamm.broker.groups.records import parse_group_metadata
from klamm.proto.consumer_protocol import ConsumerProtocolSubscription
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition

NONE = ErrorCode.NONE


def come_back(shell: Shell, instance_id: str, **changes: Any) -> Any:
    return shell.join(join(group_instance_id=instance_id, **changes))


def group_of_two(shell: Shell) -> list[JoinResult]:
    """A group of a dynamic leader and the static follower i-1."""
    return stable(shell, 1, static=1)


def reading(topic: str, **said: Any) -> dict[str, Any]:
    """The fields with which a consumer of this topic joins."""
    return {"protocols": (("range", ConsumerProtocolSubscription((topic,), **said).encode()),)}


def members_in_log(shell: Shell) -> list[str]:
    value = shell.log[-1].value
    assert value is not None
    return [member.member_id for member in parse_group_metadata(value).members]


def test_an_instance_that_comes_back_takes_its_place_without_a_rebalance() -> None:
    shell = Shell()
    leader, static = group_of_two(shell)
    back = come_back(shell, "i-1")
    assert back.response is LATER, "the new member id must be in the log first"
    shell.commit()
    result = back.response
    assert (result.error, result.generation_id) == (NONE, static.generation_id)
    assert result.member_id != static.member_id
    assert (result.leader, result.members, result.skip_assignment) == (leader.member_id, (), False)
    assert members_in_log(shell) == [leader.member_id, result.member_id]
    assert shell.group.state is GroupState.STABLE
    got = shell.sync(sync(result, group_instance_id="i-1")).response
    assert got.assignment == assign([static])[static.member_id]
    assert shell.heartbeat(leader) is NONE


def test_the_one_before_is_fenced() -> None:
    shell = Shell()
    _, static = group_of_two(shell)
    come_back(shell, "i-1")
    fenced = ErrorCode.FENCED_INSTANCE_ID
    assert shell.heartbeat(static, group_instance_id="i-1") is fenced
    assert shell.heartbeat(static) is ErrorCode.UNKNOWN_MEMBER_ID
    assert shell.sync(sync(static, group_instance_id="i-1")).response.error is fenced
    assert shell.join(join(static.member_id, group_instance_id="i-1")).response.error is fenced
    assert shell.group.check_offset_commit(commit(static.generation_id, static.member_id, "i-1"), 0) is fenced
    left = shell.leave(leave((static.member_id, "i-1"))).response
    assert [error for _, error in left.members] == [fenced]


def test_a_member_that_waits_under_the_old_id_is_fenced_at_once() -> None:
    shell = Shell()
    leader, static = group_of_two(shell)
    joining = shell.join(join(static.member_id, group_instance_id="i-1", protocols=(("range", b"new"),)))
    back = come_back(shell, "i-1")
    assert joining.response.error is ErrorCode.FENCED_INSTANCE_ID
    again = shell.join(join(leader.member_id)).response
    assert back.response.error is NONE
    syncing = shell.sync(sync(back.response, group_instance_id="i-1"))
    third = come_back(shell, "i-1")
    assert syncing.response.error is ErrorCode.FENCED_INSTANCE_ID
    assert third.response is LATER
    assert shell.heartbeat(again) is ErrorCode.REBALANCE_IN_PROGRESS, "the leader knows the old member id alone"


def test_a_leader_that_comes_back_skips_the_assignment() -> None:
    shell = Shell()
    (leader,) = [new_member(shell, group_instance_id="i-1").response]
    settle(shell, [leader])
    back = come_back(shell, "i-1")
    shell.commit()
    result = back.response
    assert result.leader == result.member_id
    assert result.skip_assignment
    assert [member.member_id for member in result.members] == [result.member_id]


def test_an_older_client_that_led_does_not_take_itself_for_the_leader() -> None:
    shell = Shell()
    leader = new_member(shell, group_instance_id="i-1").response
    settle(shell, [leader])
    back = come_back(shell, "i-1", supports_skipping_assignment=False)
    shell.commit()
    assert (back.response.leader, back.response.members) == (leader.member_id, ())
    assert back.response.member_id != leader.member_id


def test_an_instance_that_comes_back_with_another_favourite_rebalances() -> None:
    shell = Shell()
    both = (("range", b""), ("sticky", b""))
    leader = new_member(shell, group_instance_id="i-1", protocols=both).response
    settle(shell, [leader])
    back = come_back(shell, "i-1", protocols=both[::-1])
    assert (back.response.generation_id, back.response.protocol_name) == (leader.generation_id + 1, "sticky")


def test_an_instance_that_comes_back_with_other_topics_rebalances() -> None:
    """KAFKA-12759."""
    shell = Shell()
    leader, _ = stable(shell, 1, static=1, **reading("a"))
    back = come_back(shell, "i-1", **reading("b"))
    assert shell.heartbeat(leader) is ErrorCode.REBALANCE_IN_PROGRESS
    shell.join(join(leader.member_id, **reading("a")))
    assert (back.response.error, back.response.generation_id) == (NONE, leader.generation_id + 1)


def test_an_instance_that_comes_back_without_its_partitions_does_not_rebalance() -> None:
    shell = Shell()
    leader, _ = stable(shell, 1, static=1, **reading("a", owned_partitions=(TopicPartition("a", 0),)))
    back = come_back(shell, "i-1", **reading("a"))
    shell.commit()
    assert (back.response.error, back.response.generation_id) == (NONE, leader.generation_id)
    assert shell.heartbeat(leader) is NONE


def test_a_static_member_that_stays_away_is_taken_out_when_its_session_ends() -> None:
    shell = Shell()
    leader, static = group_of_two(shell)
    waits = shell.join(join(leader.member_id))
    shell.advance(SESSION_MS - 1)
    assert waits.response is LATER
    shell.advance(1)
    assert [member.member_id for member in waits.response.members] == [leader.member_id]
    assert shell.heartbeat(static, group_instance_id="i-1") is ErrorCode.UNKNOWN_MEMBER_ID


def test_a_rebalance_goes_on_without_a_static_member_that_is_late_but_keeps_its_place() -> None:
    shell = Shell()
    changes = {"rebalance_timeout_ms": SESSION_MS // 2}
    leader, static = stable(shell, 1, static=1, **changes)
    waits = shell.join(join(leader.member_id, **changes))
    shell.advance(SESSION_MS // 2)
    listed = [member.member_id for member in waits.response.members]
    assert listed == [leader.member_id, static.member_id]
    settle(shell, [waits.response])
    assert shell.group.state is GroupState.STABLE


@pytest.mark.parametrize("written", [False, True])
def test_a_member_id_that_could_not_be_written(written: bool) -> None:
    shell = Shell()
    _, static = group_of_two(shell)
    if not written:
        shell.refuse_next(ErrorCode.NOT_ENOUGH_REPLICAS)
    back = come_back(shell, "i-1", protocols=(("range", b"new"), ("sticky", b"")))
    if written:
        shell.fail(ErrorCode.REQUEST_TIMED_OUT)
    assert back.response.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert (back.response.member_id, back.response.generation_id) == ("", static.generation_id)
    error = shell.heartbeat(static, group_instance_id="i-1")
    assert error is (ErrorCode.FENCED_INSTANCE_ID if written else NONE), "the log decides who it is"
    again = come_back(shell, "i-1")
    shell.commit()
    assert again.response.error is NONE
    assert shell.group.state is GroupState.STABLE


def test_an_instance_that_comes_back_twice_before_the_log_has_it() -> None:
    shell = Shell()
    group_of_two(shell)
    first = come_back(shell, "i-1")
    second = come_back(shell, "i-1")
    assert first.response.error is ErrorCode.FENCED_INSTANCE_ID
    shell.commit()
    assert second.response.error is NONE
    assert shell.group.state is GroupState.STABLE


def test_a_rebalance_that_begins_meanwhile_takes_the_instance_along() -> None:
    shell = Shell()
    leader, _ = group_of_two(shell)
    back = come_back(shell, "i-1")
    again = shell.join(join(leader.member_id))
    assert back.response.generation_id == again.response.generation_id == leader.generation_id + 1
    shell.commit()
    settle(shell, [again.response, back.response])
    assert shell.group.state is GroupState.STABLE


def test_a_dynamic_members_id_is_no_use_to_an_instance() -> None:
    shell = Shell()
    pending = shell.join(join()).response.member_id
    assert shell.join(join(pending, group_instance_id="i-1")).response.error is ErrorCode.INVALID_REQUEST


def test_an_unknown_instance() -> None:
    shell = Shell()
    (leader,) = stable(shell, 1)
    assert shell.heartbeat(leader, group_instance_id="i-9") is ErrorCode.UNKNOWN_MEMBER_ID


def test_the_log_brings_the_instances_back() -> None:
    shell = Shell()
    leader, static = group_of_two(shell)
    shell.reload()
    back = come_back(shell, "i-1")
    shell.commit()
    assert back.response.generation_id == static.generation_id
    assert shell.heartbeat(leader) is NONE


def test_an_instance_whose_new_member_id_was_lost_with_the_coordinator_comes_back_once_more() -> None:
    shell = Shell()
    leader, _ = group_of_two(shell)
    shell.join(join(leader.member_id))
    back = come_back(shell, "i-1").response
    assert (back.error, back.generation_id) == (NONE, leader.generation_id + 1)
    shell.reload()
    unknown = ErrorCode.UNKNOWN_MEMBER_ID
    assert shell.heartbeat(back, group_instance_id="i-1") is unknown
    assert shell.join(join(back.member_id, group_instance_id="i-1")).response.error is unknown
    again = come_back(shell, "i-1")
    shell.commit()
    assert again.response.error is NONE
    assert shell.heartbeat(back, group_instance_id="i-1") is ErrorCode.FENCED_INSTANCE_ID


def test_the_old_member_id_is_fenced_after_a_failover_once_the_instance_has_sent_a_request() -> None:
    shell = Shell()
    _, static = group_of_two(shell)
    back = come_back(shell, "i-1")
    shell.commit()
    shell.reload()
    assert shell.heartbeat(back.response, group_instance_id="i-1") is NONE
    assert shell.heartbeat(static, group_instance_id="i-1") is ErrorCode.FENCED_INSTANCE_ID
