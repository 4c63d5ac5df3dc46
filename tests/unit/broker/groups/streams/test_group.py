"""What a streams group answers. tests/simulator/worlds/streams_group.py checks its rules under faults."""

import tracemalloc

import pytest
from harness.consumer_groups import REBALANCE_TIMEOUT_MS
from harness.streams_groups import StreamsGroupUnderTest, all_topics, join_request, tasks, word_count
from klamm.broker.groups.group_request import GroupState
from klamm.broker.groups.modern.succession import RECONNECT_MS
from klamm.broker.groups.streams.request import StatusCode, StreamsHeartbeatResult
from klamm.broker.groups.streams.sticky_assignor import AssignorMember, assign
from klamm.broker.groups.streams.topology import NO_TASKS, Subtopology, TaskId, Topology
from klamm.proto.errors import ErrorCode

ALL = tasks("0_0 0_1 1_0 1_1")


def codes(response: StreamsHeartbeatResult) -> list[StatusCode]:
    return [status.code for status in response.statuses]


def test_the_first_member_has_all_tasks_in_the_response_to_its_join() -> None:
    response = StreamsGroupUnderTest(all_topics(2)).join("a")
    assert (response.member_epoch, response.tasks, response.statuses) == (2, ALL, ())


def test_a_member_waits_briefly_for_internal_topics_and_as_long_as_in_kafka_for_its_sources() -> None:
    test = StreamsGroupUnderTest({})
    response = test.join("a")
    assert (codes(response), response.heartbeat_interval_ms) == ([StatusCode.MISSING_SOURCE_TOPICS], 5_000)
    assert test.group.state is GroupState.NOT_READY
    test.set_topics({"in": 2})
    response = test.beat("a", response.member_epoch)
    assert (codes(response), response.heartbeat_interval_ms) == ([StatusCode.MISSING_INTERNAL_TOPICS], 250)
    test.set_topics(all_topics(2))
    response = test.beat("a", response.member_epoch)
    assert (response.tasks, response.statuses) == (ALL, ())


def test_the_heartbeat_interval_grows_in_few_steps() -> None:
    test, intervals = StreamsGroupUnderTest(all_topics(2)), set()
    test.join("a")
    for test.now_ms in range(0, 160_000, 2_000):
        intervals.add(test.beat("a", 2).heartbeat_interval_ms)
    assert intervals == {250, 500, 1_000, 2_000, 4_000, 5_000}


def test_members_that_join_within_the_initial_delay_get_their_tasks_together() -> None:
    test = StreamsGroupUnderTest(all_topics(2), initial_rebalance_delay_ms=3_000)
    for member_id in "ab":
        response = test.join(member_id)
        assert (response.member_epoch, response.tasks, codes(response)) == (
            1,
            NO_TASKS,
            [StatusCode.ASSIGNMENT_DELAYED],
        )
    test.now_ms = 3_000
    assert [test.beat(one, 1).tasks for one in "ab"] == [tasks("0_0 1_0"), tasks("0_1 1_1")]


@pytest.mark.rules("K1")
def test_a_task_moves_after_its_owner_has_reported_it_gone_and_a_slow_owner_is_fenced() -> None:
    test = StreamsGroupUnderTest(all_topics(2))
    test.join("a")
    assert test.join("b").tasks == NO_TASKS
    response = test.beat("a", 2, ALL)
    assert (response.member_epoch, response.tasks) == (2, tasks("0_0 1_0"))
    assert test.beat("b", 3).tasks is None
    test.tick(REBALANCE_TIMEOUT_MS)
    assert test.beat("a", 2).error is ErrorCode.UNKNOWN_MEMBER_ID
    assert test.beat("b", 3).tasks == ALL


def test_a_standby_task_becomes_active_without_being_given_up() -> None:
    test = StreamsGroupUnderTest(all_topics(1), num_standby_replicas=1)
    test.join("a")
    test.join("b")
    test.beat("a", 2, tasks("1_0"))
    assert test.beat("b", 3).tasks == tasks("0_0", "1_0")
    test.beat("a", -1)
    assert test.beat("b", 3).tasks == tasks("0_0 1_0")


def test_only_a_group_without_other_members_takes_a_new_topology() -> None:
    test, newer = StreamsGroupUnderTest(all_topics(2)), word_count("store", "more")
    test.join("a")
    refusal = test.join("b", topology=newer)
    assert (refusal.error, test.group.member_count) == (ErrorCode.INVALID_REQUEST, 1)
    assert "Stop all instances" in refusal.message
    test.beat("a", -1)
    assert [topic.name for topic in test.join("b", topology=newer).topics_to_create] == ["more"]


def test_a_member_with_an_older_topology_epoch_is_told_so() -> None:
    test = StreamsGroupUnderTest(all_topics(2))
    test.join("a", topology=word_count(epoch=1))
    assert codes(test.join("b")) == [StatusCode.STALE_TOPOLOGY]


def test_a_shutdown_reaches_all_members_through_a_new_coordinator_and_ends_with_the_last() -> None:
    test = StreamsGroupUnderTest(all_topics(2))
    test.join("a")
    test.join("b", group_instance_id="i")
    test.beat("a", -1, shutdown_application=True)
    test.group = test.loaded(test.log)
    assert codes(test.beat("b", 3)) == [StatusCode.SHUTDOWN_APPLICATION]
    test.beat("b", -2, group_instance_id="i")
    assert codes(test.join("c", group_instance_id="i")) == []


def test_a_static_member_comes_back_to_its_tasks_without_a_new_epoch_also_in_a_full_group() -> None:
    test = StreamsGroupUnderTest(all_topics(2), max_size=1)
    test.join("a", group_instance_id="i")
    assert test.join("b").error is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert test.join("b", group_instance_id="i").error is ErrorCode.UNRELEASED_INSTANCE_ID
    assert test.beat("a", -2, group_instance_id="i").member_epoch == -2
    response = test.join("b", group_instance_id="i", process_id="a")
    assert (response.member_epoch, response.tasks) == (2, ALL)
    assert test.beat("a", 2, group_instance_id="i").error is ErrorCode.FENCED_INSTANCE_ID


def test_a_killed_static_member_is_replaced_when_its_heartbeat_is_overdue() -> None:
    test = StreamsGroupUnderTest(all_topics(2))
    interval_ms = test.join("a", group_instance_id="i", connection_id=1).heartbeat_interval_ms
    test.closed_connections.add(1)
    ticket = test.send(join_request("b", group_instance_id="i", connection_id=2))
    assert ticket not in test.responses
    test.tick(interval_ms + RECONNECT_MS)
    assert test.responses[ticket].tasks == ALL


@pytest.mark.rules("K1")
def test_a_waiting_join_is_refused_once_its_repetition_has_succeeded() -> None:
    """A join reports that its member has no tasks, so the group would give away tasks that are still running."""
    test = StreamsGroupUnderTest(all_topics(2))
    interval_ms = test.join("killed", group_instance_id="i", connection_id=1).heartbeat_interval_ms
    test.closed_connections.add(1)
    join = join_request("successor", group_instance_id="i", connection_id=2)
    first = test.send(join)
    second = test.send(join)

    test.tick(interval_ms + RECONNECT_MS)  # each tick decides one join
    assert test.responses[first].tasks == ALL
    newcomer_epoch = test.join("newcomer").member_epoch
    test.tick(test.now_ms)

    assert test.beat("newcomer", newcomer_epoch, NO_TASKS).tasks in (None, NO_TASKS)
    assert test.responses[second].error is ErrorCode.COORDINATOR_NOT_AVAILABLE


def test_the_previous_epoch_gets_the_lost_response_again_and_any_other_is_fenced() -> None:
    test = StreamsGroupUnderTest(all_topics(2))
    test.join("a")
    test.join("b")
    kept = tasks("0_0 1_0")
    assert test.beat("a", 2, kept).member_epoch == 3
    assert test.beat("a", 2, kept).tasks == kept
    assert {test.beat("a", *wrong).error for wrong in ((2, ALL), (1, kept), (4, kept))} == {
        ErrorCode.FENCED_MEMBER_EPOCH
    }


@pytest.mark.rules("K1")
def test_a_member_that_is_still_starting_the_tasks_of_its_join_has_not_given_them_up() -> None:
    """Kafka Streams reports its tasks in the first heartbeat after a join, also while its thread creates them."""
    test, kept = StreamsGroupUnderTest(all_topics(2)), tasks("0_0 1_0")
    assert test.join("a").tasks == ALL
    test.join("b")
    assert test.beat("a", 2, NO_TASKS).tasks == kept
    assert test.beat("b", 3, NO_TASKS).tasks == NO_TASKS
    test.beat("a", 2, ALL)
    test.beat("a", 2, kept)
    assert test.beat("b", 3).tasks == tasks("0_1 1_1")


def test_in_a_forced_rebalance_a_member_gives_up_its_tasks_and_gets_them_again() -> None:
    test = StreamsGroupUnderTest(all_topics(2))
    test.join("a")
    test.carry_out(test.group.force_rebalance(0))
    assert test.group.state is GroupState.ASSIGNING
    assert (test.beat("a", 2).tasks, test.group.state) == (NO_TASKS, GroupState.RECONCILING)
    assert test.beat("a", 2).tasks is None
    assert (test.beat("a", 2, NO_TASKS).tasks, test.group.state) == (ALL, GroupState.STABLE)
    assert test.beat("a", 3, ALL).tasks == ALL


def test_offsets_are_kept_only_for_subtopologies_of_the_group() -> None:
    """Else each member could fill the broker's memory with long ids."""
    test = StreamsGroupUnderTest(all_topics(2))
    offsets = {TaskId("1", 0): 7, TaskId("x" * 30_000, 0): 7}
    test.join("a", task_offsets=offsets, task_end_offsets=offsets)
    [member] = test.group.described_streams_group().members
    assert member.task_offsets == member.task_end_offsets == {TaskId("1", 0): 7}


def test_offsets_of_tasks_that_do_not_exist_cost_nothing_for_each_thread() -> None:
    def peak_bytes(threads: int) -> int:
        members = {str(one): AssignorMember("process", NO_TASKS, {}) for one in range(threads)}
        members["0"] = AssignorMember("process", NO_TASKS, {TaskId("1", one): 7 for one in range(1_000)})
        tracemalloc.start()
        try:
            assign(members, [TaskId("1", 0)], [], 0)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak_bytes(50) < peak_bytes(1) + 200_000


def test_static_members_that_have_all_stopped_make_way_for_a_new_topology() -> None:
    test, newer = StreamsGroupUnderTest(all_topics(2) | {"more": 2}), word_count("store", "more")
    for one in "ab":
        test.join(one, group_instance_id=one)
    test.beat("a", -2, group_instance_id="a")
    assert test.join("c", group_instance_id="a", topology=newer).error is ErrorCode.INVALID_REQUEST
    test.beat("b", -2, group_instance_id="b")
    assert test.join("c", group_instance_id="a", topology=newer).tasks == ALL
    assert test.join("d", group_instance_id="b", topology=newer).error is ErrorCode.NONE
    assert test.loaded(test.log).described_streams_group() == test.group.described_streams_group()


def test_an_uneven_merge_is_reported_for_as_long_as_the_partition_counts_differ() -> None:
    test = StreamsGroupUnderTest({"a": 1, "b": 1})
    result = test.join("m", topology=Topology(0, (Subtopology("0", ("a", "b")),)))
    assert result.uneven_merge is None
    test.set_topics({"a": 1, "b": 3})
    result = test.beat("m", result.member_epoch)
    assert result.uneven_merge == ("b", 3, "a", 1)
    test.set_topics({"a": 3, "b": 3})
    result = test.beat("m", result.member_epoch)
    assert (result.error, result.uneven_merge) == (ErrorCode.NONE, None)
