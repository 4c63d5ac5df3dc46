"""Members of the classic protocol in a KIP-848 group: JoinGroup, SyncGroup, Heartbeat and LeaveGroup."""

from typing import Any

import pytest
from harness import classic_groups
from harness.classic_members import join, numbers, subscription, sync
from harness.consumer_groups import FakeTopics, GroupUnderTest, assigned
from klamm.broker.coordination.effects import Append
from klamm.broker.groups.group_config import ConsumerGroupConfig, GroupConfig, MigrationPolicy
from klamm.broker.groups.group_request import (
    GroupState,
    HeartbeatRequest,
    JoinResult,
    LeaveRequest,
    LeaveResult,
    LeavingMember,
)
from klamm.proto.consumer_protocol import ConsumerProtocolAssignment
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition

NONE = ErrorCode.NONE


def beat(test: GroupUnderTest, joined: JoinResult, **changes: Any) -> ErrorCode:
    return test.group.classic_heartbeat(classic_groups.heartbeat(joined, **changes), test.now_ms)


def mixed(**settings: Any) -> tuple[GroupUnderTest, JoinResult]:
    """`a` of KIP-848 has partitions 0 and 1, the classic member 2 and 3."""
    test = GroupUnderTest(FakeTopics({"t": 4}), GroupConfig(consumer=ConsumerGroupConfig(**settings)))
    test.join("a", "t")
    joined = join(test, join(test).member_id)
    assert numbers(sync(test, joined)) == []  # they still belong to `a`
    assert beat(test, joined) is NONE
    assert assigned(test.beat("a", 2)) == {"t": [0, 1]}
    test.beat("a", 2, {"t": [0, 1]})
    assert beat(test, joined) is ErrorCode.REBALANCE_IN_PROGRESS
    joined = join(test, joined.member_id)
    assert numbers(sync(test, joined)) == [2, 3]
    assert beat(test, joined) is NONE
    assert test.group.state is GroupState.STABLE
    return test, joined


def test_a_new_member_is_given_an_id_first_and_then_joins_with_it() -> None:
    test = GroupUnderTest(FakeTopics({"t": 4}))
    test.join("a", "t")
    before = len(test.log)
    refused = join(test)
    assert (refused.error, refused.member_id) == (ErrorCode.MEMBER_ID_REQUIRED, "client-1")
    assert len(test.log) == before
    joined = join(test, refused.member_id)
    assert joined == JoinResult(NONE, "client-1", 3, "consumer", "range")  # nobody leads
    assert join(test, require_known_member_id=False).member_id == "client-2"


@pytest.mark.parametrize("policy", MigrationPolicy)
@pytest.mark.parametrize("instance_id", [None, "i", "other"])
def test_only_disabled_migration_keeps_classic_members_out(policy: MigrationPolicy, instance_id: str | None) -> None:
    test = GroupUnderTest(FakeTopics({"t": 4}), GroupConfig(consumer=ConsumerGroupConfig(migration_policy=policy)))
    test.join("a", "t", group_instance_id="i")
    log = list(test.log)
    joined = join(test, group_instance_id=instance_id, require_known_member_id=False)
    if policy is MigrationPolicy.DISABLED:
        assert (joined.error, test.log) == (ErrorCode.INCONSISTENT_GROUP_PROTOCOL, log)
    else:
        assert joined.error is NONE


def test_a_cooperative_member_gives_up_what_is_missing_in_its_assignment() -> None:
    test, joined = mixed()
    test.join("b", "t")
    assert beat(test, joined) is ErrorCode.REBALANCE_IN_PROGRESS
    again = join(test, joined.member_id, [2, 3])
    assert again.generation_id == joined.generation_id  # it must revoke first
    kept = numbers(sync(test, again))
    assert len(kept) == 1
    assert beat(test, again) is ErrorCode.REBALANCE_IN_PROGRESS
    assert assigned(test.beat("b", 0, {}, subscribed_topic_names=("t",), rebalance_timeout_ms=1)) == {}
    last = join(test, joined.member_id, kept)
    assert last.generation_id == joined.generation_id + 1
    assert numbers(sync(test, last)) == kept
    assert beat(test, last) is NONE


@pytest.mark.parametrize("version", [0, 1, 2, 3])
def test_the_assignment_has_the_version_of_the_subscription(version: int) -> None:
    test = GroupUnderTest(FakeTopics({"t": 2}))
    test.join("a", "other")
    joined = join(test, "m", protocols=(("range", subscription(version=version)),))
    assignment = ConsumerProtocolAssignment.decode(sync(test, joined).assignment)
    assert assignment == ConsumerProtocolAssignment((TopicPartition("t", 0), TopicPartition("t", 1)), version=version)


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"protocol_type": "connect"}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": ()}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": (("mine", subscription()),)}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": (("range", b"?"),)}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"group_instance_id": "unheard-of"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"group_instance_id": "i"}, ErrorCode.FENCED_INSTANCE_ID),
    ],
)
def test_joins_that_are_refused(changes: dict[str, Any], error: ErrorCode) -> None:
    test, _ = mixed()
    test.join("static", "t", group_instance_id="i")
    before = len(test.log)
    assert join(test, "new", **changes).error is error
    assert len(test.log) == before


def test_a_full_group_takes_nobody_but_its_members() -> None:
    test, joined = mixed(max_size=2)
    assert join(test, "new").error is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert join(test, joined.member_id).error is NONE


def test_the_only_classic_member_may_change_its_protocols() -> None:
    test, joined = mixed()
    assert join(test, joined.member_id, protocols=(("sticky", subscription()),)).protocol_name == "sticky"
    assert join(test, "new", protocols=(("range", subscription()),)).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"member_id": "new"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"member_id": "a"}, ErrorCode.UNKNOWN_MEMBER_ID),  # it uses the other protocol
        ({"group_instance_id": "unheard-of"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"group_instance_id": "i"}, ErrorCode.FENCED_INSTANCE_ID),
        ({"generation_id": 1}, ErrorCode.ILLEGAL_GENERATION),
    ],
)
def test_heartbeats_and_syncs_that_are_refused(changes: dict[str, Any], error: ErrorCode) -> None:
    test, joined = mixed()
    test.join("static", "t", group_instance_id="i")
    assert beat(test, joined, **changes) is error
    assert sync(test, joined, **changes).error is error


def test_a_member_that_is_behind_must_join_before_it_syncs() -> None:
    test, joined = mixed()
    for changes in ({"protocol_type": "connect"}, {"protocol_name": "sticky"}):
        assert sync(test, joined, **changes).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert sync(test, joined, protocol_type=None, protocol_name=None).error is NONE  # before version 5
    test.join("b", "t")
    assert sync(test, joined).error is ErrorCode.REBALANCE_IN_PROGRESS


def test_a_join_that_could_not_be_written_leaves_nothing_behind() -> None:
    test = GroupUnderTest(FakeTopics({"t": 4}))
    test.join("a", "t")
    (append,) = test.group.join(classic_groups.join("m", protocols=(("range", subscription()),)), test.new_ticket(), 0)
    assert isinstance(append, Append)
    test.tick(classic_groups.REBALANCE_MS)  # it may still be written
    assert test.group.next_deadline_ms() is not None
    test.carry_out(test.group.failed(append.token, ErrorCode.NOT_ENOUGH_REPLICAS, test.now_ms))
    test.tick(2 * classic_groups.REBALANCE_MS)
    assert test.group.next_deadline_ms() is None


def test_members_of_both_protocols_are_removed_together() -> None:
    test, joined = mixed()
    other = join(test, "other")
    request = LeaveRequest("g", tuple(LeavingMember(one, None) for one in (joined.member_id, "a", "gone")))
    ticket = test.new_ticket()
    effects = test.group.leave(request, ticket, 0)
    (append,) = effects  # type: ignore[misc]
    assert append.successor.state is GroupState.PREPARING_REBALANCE  # only a classic one is left
    test.carry_out(effects)
    result = test.responses.pop(ticket)
    assert isinstance(result, LeaveResult)
    assert [error for _, error in result.members] == [NONE, NONE, ErrorCode.UNKNOWN_MEMBER_ID]
    assert append.successor.classic_heartbeat(HeartbeatRequest("g", other.generation_id, "other", None), 0) is (
        ErrorCode.REBALANCE_IN_PROGRESS
    )


@pytest.mark.parametrize("comes_back", [False, True])
def test_a_member_that_syncs_after_the_downgrade_joins_again_if_the_protocol_has_changed(comes_back: bool) -> None:
    """The last member of KIP-848 leaves, or comes back with the classic protocol and without a rebalance."""
    test = GroupUnderTest(FakeTopics({"t": 4}))
    test.join("a", "other", group_instance_id="i")
    both = (("cooperative-sticky", subscription()), ("range", subscription()))
    join(test, "m", protocols=both)
    join(test, "n")
    joined = join(test, "m", protocols=both)
    join(test, "n")  # now each has its share
    assert joined.protocol_name == "cooperative-sticky"
    test.beat("a", 2, {})
    if comes_back:
        group = test.group.downgraded_for(classic_groups.join(group_instance_id="i"), test.now_ms)
        assert group is not None
    else:
        (append,) = test.group.leave(LeaveRequest("g", (LeavingMember("a", None),)), test.new_ticket(), 0)  # type: ignore[misc]
        group = append.successor
    assert group.state is (GroupState.STABLE if comes_back else GroupState.PREPARING_REBALANCE)

    def error_of(**changes: Any) -> ErrorCode:
        (reply,) = group.sync(classic_groups.sync(joined, **changes), test.new_ticket(), 0)
        return reply.response.error

    assert error_of() is ErrorCode.REBALANCE_IN_PROGRESS
    assert error_of(protocol_name="sticky") is ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_another_coordinator_knows_the_members_of_both_protocols() -> None:
    test, joined = mixed()
    test.reload()
    assert beat(test, joined) is NONE
    assert numbers(sync(test, joined)) == [2, 3]
    assert test.beat("a", 3).error is NONE
    assert test.group.metadata_bytes == test.group.metadata_bytes_of(joined.member_id, None) > 0
    test.tick(0)
    assert test.group.next_deadline_ms() == classic_groups.SESSION_MS
