"""The partition counts and tasks of a topology, and the topologies that are refused."""

from dataclasses import replace
from typing import Any

import pytest
from harness.consumer_groups import FakeTopics
from harness.streams_groups import all_topics, heartbeat_request, join_request, tasks, word_count
from klamm.broker.groups.streams.heartbeat_check import check_request
from klamm.broker.groups.streams.layout import lay_out
from klamm.broker.groups.streams.request import StatusCode, StreamsHeartbeatRequest, UnevenMerge
from klamm.broker.groups.streams.topology import CopartitionGroup, InternalTopic, Subtopology, Topology
from klamm.proto.errors import ErrorCode


def joined(asked: int = 0, *, with_source: bool = True) -> Topology:
    """`a` and `b` are repartitioned to `r`, which is joined with `c` and repartitioned again."""
    join = CopartitionGroup((0,) if with_source else (), (), (0,))
    return Topology(
        0,
        (
            Subtopology("0", ("a", "b"), repartition_sink_topics=("r",)),
            Subtopology("1", ("c",), (), (InternalTopic("log"),), ("s",), (InternalTopic("r", asked),), (join,)),
            Subtopology("2", repartition_source_topics=(InternalTopic("s"),)),
        ),
    )


@pytest.mark.parametrize(
    ("topology", "wanted"),
    [
        (joined(with_source=False), {"r": 5, "log": 5, "s": 5}),
        (joined(2, with_source=False), {"r": 2, "log": 3, "s": 3}),
        (joined(), {"r": 3, "log": 3, "s": 5}),
    ],
    ids=["the widest writer", "as asked for", "as the copartitioned source"],
)
def test_internal_topics_get_the_partition_counts_of_kafka_streams(topology: Topology, wanted: dict[str, int]) -> None:
    layout = lay_out(topology, FakeTopics({"a": 2, "b": 5, "c": 3}))
    assert {topic.name: topic.partitions for topic in layout.missing} == wanted


@pytest.mark.rules("K4")
@pytest.mark.parametrize(
    ("topology", "counts", "code", "words"),
    [
        (joined(), {"a": 1}, StatusCode.MISSING_SOURCE_TOPICS, "b, c are missing"),
        (joined(2), {"a": 1, "b": 1, "c": 3}, StatusCode.INCORRECTLY_PARTITIONED_TOPICS, "c=3, r=2"),
        (word_count(), {"in": 2, "store": 3}, StatusCode.INCORRECTLY_PARTITIONED_TOPICS, "expected 2, found 3"),
        (word_count(), all_topics(10_001), StatusCode.INCORRECTLY_PARTITIONED_TOPICS, "20002 tasks"),
        (word_count(), {"in": 2, "store": 2}, StatusCode.MISSING_INTERNAL_TOPICS, "missing: shuffle"),
    ],
)
def test_there_are_no_tasks_while_a_topic_is_missing_or_wrong(
    topology: Topology, counts: dict[str, int], code: StatusCode, words: str
) -> None:
    layout = lay_out(topology, FakeTopics(counts))
    assert layout.problem is not None
    assert layout.problem.code is code
    assert words in layout.problem.detail
    assert layout.tasks(stateful=True) == layout.tasks(stateful=False) == []
    assert bool(layout.missing) == (code is StatusCode.MISSING_INTERNAL_TOPICS)


def test_a_task_reads_only_the_partitions_that_its_topics_have() -> None:
    layout = lay_out(Topology(0, (Subtopology("0", ("a", "b")),)), FakeTopics({"a": 1, "b": 2}))
    assert set(layout.tasks(stateful=False)) == tasks("0_0 0_1").active
    assert layout.partitions_of(tasks("0_1").active) == (("b", 1),)


def only(**fields: Any) -> StreamsHeartbeatRequest:
    return join_request("m", topology=Topology(0, (Subtopology("0", ("in",))._replace(**fields),)))


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (only(changelog_topics=(InternalTopic("log", 3),)), "undefined partition count"),
        (only(source_topics=("__consumer_offsets",)), "internal topics"),
        (only(changelog_topics=(InternalTopic("a b"),)), "not valid"),
        (only(source_topics=()), "reads no topic"),
        (only(repartition_source_topics=(InternalTopic("r"),)), "no records can reach it"),
        (only(repartition_source_topics=(InternalTopic("r", -1),)), "negative"),
        (only(copartition_groups=(CopartitionGroup((1,)),)), "does not read"),
        (only(subtopology_id="x" * 40_000), "too long"),
        (join_request("m", topology=Topology(0, word_count().subtopologies * 2)), "same id"),
        (only(source_topics=("in",) * 90_000), "more than once"),
        (join_request("m", topology=Topology(0, tuple(Subtopology(one, ("in",)) for one in "01"))), "more than once"),
    ],
)
def test_a_topology_that_cannot_run_is_refused(request_: StreamsHeartbeatRequest, words: str) -> None:
    refusal = check_request(request_)
    assert refusal is not None
    assert refusal.error is ErrorCode.STREAMS_INVALID_TOPOLOGY
    assert words in refusal.message


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (only(source_topic_regex=("a.*",)), "Regular expressions"),
        (join_request(" "), "MemberId can't be empty"),
        (join_request("m" * 40_000), "MemberId is too long"),
        (join_request("m", topology=None), "Topology must be non-null"),
        (join_request("m", rebalance_timeout_ms=None), "RebalanceTimeoutMs"),
        (replace(join_request("m"), standby_tasks=tasks("0_0").active), "StandbyTasks must be empty"),
        (heartbeat_request("m", 2, active_tasks=frozenset()), "all must be non-null"),
        (heartbeat_request("m", 2, topology=word_count()), "only be provided when"),
        (heartbeat_request("m", -2), "InstanceId can't be null"),
        (heartbeat_request("m", -3), "MemberEpoch is -3"),
    ],
)
def test_a_malformed_heartbeat_is_refused(request_: StreamsHeartbeatRequest, words: str) -> None:
    refusal = check_request(request_)
    assert refusal is not None
    assert refusal.error is ErrorCode.INVALID_REQUEST
    assert words in refusal.message


def with_table(*sources: str) -> Topology:
    """`c` is a table that is its own changelog. Kafka Streams 4.4 does not always say that `r` is joined with it."""
    table = Subtopology("1", ("c", *sources), (), (InternalTopic("c"),), (), (InternalTopic("r"),))
    return Topology(0, (Subtopology("0", ("a",), repartition_sink_topics=("r",)), table))


def test_no_task_has_to_restore_a_partition_that_does_not_exist() -> None:
    topics = FakeTopics({"a": 3, "b": 3, "c": 2})
    assert [(topic.name, topic.partitions) for topic in lay_out(with_table(), topics).missing] == [("r", 2)]
    problem = lay_out(with_table("b"), topics).problem
    assert problem is not None and problem.code is StatusCode.INCORRECTLY_PARTITIONED_TOPICS
    assert "c is a changelog" in problem.detail


@pytest.mark.parametrize(
    ("topology", "counts", "expected"),
    [
        (joined(), {"a": 1, "b": 3, "c": 2, "r": 2, "log": 2, "s": 3}, UnevenMerge("b", 3, "a", 1)),
        # The subtopologies differ from each other, but the inputs of each one agree.
        (joined(), {"a": 3, "b": 3, "c": 2, "r": 2, "log": 2, "s": 3}, None),
        # The repartition topic is merged with `c` and not joined, so it does not take the count of `c`.
        (joined(with_source=False), {"a": 3, "b": 3, "c": 2, "r": 3, "log": 3, "s": 3}, UnevenMerge("r", 3, "c", 2)),
        # Nobody has tasks while a topic is missing.
        (joined(), {"a": 1, "b": 3}, None),
    ],
)
def test_a_merge_is_uneven_if_the_inputs_of_one_subtopology_differ(
    topology: Topology, counts: dict[str, int], expected: UnevenMerge | None
) -> None:
    layout = lay_out(topology, FakeTopics(counts))
    assert (layout.problem is None) == ("c" in counts)
    assert layout.uneven_merge == expected
