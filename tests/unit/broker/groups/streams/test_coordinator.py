"""Streams groups in the coordinator, through the handlers of Kafka's requests."""

import importlib
from collections.abc import Awaitable, Callable
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from harness.coordinator import CoordinatorUnderTest, commit_request, end_marker, fetch_request, transactional
from harness.fake_clock import FakeClock
from harness.grpc_service import open_authorizer
from harness.kafka_handlers import over_the_wire, request_of
from harness.streams_groups import all_topics, heartbeat_request, join_request
from harness.virtual_loop import run_virtual
from klamm.broker.access.client_warnings import ClientWarnings
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import GroupState, GroupType, LeaveRequest, LeavingMember
from klamm.broker.groups.streams_config import StreamsGroupConfig
from klamm.broker.kafka.context import RequestContext
from klamm.broker.kafka.messages import response_class
from klamm.broker.security.identity import NOBODY
from klamm.proto.command_pb2 import Command, CommandResponse, CreatedTopic, CreateTopicsResult
from klamm.proto.errors import ErrorCode

NONE = ErrorCode.NONE
VERSIONS = pytest.mark.parametrize("version", [0, 1])
STORE = {"name": "store", "replication_factor": 0, "topic_configs": [{"key": "cleanup.policy", "value": "compact"}]}
JOIN = {
    "group_id": "g",
    "member_id": "m",
    "rebalance_timeout": timedelta(seconds=10),
    "topology": {
        "subtopologies": [{"subtopology_id": "0", "source_topics": ["in"], "state_changelog_topics": [STORE]}]
    },
    "user_endpoint": {"host": "here", "port": 40_000},
    "task_offsets": [{"subtopology_id": "0", "partition": 1, "offset": 7}],
    **dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"), ()),
}


def run(scenario: Callable[[CoordinatorUnderTest], Awaitable[None]], topics: dict[str, int], **settings: Any) -> None:
    async def main(loop: Any) -> None:
        config = GroupConfig(streams=StreamsGroupConfig(**settings))
        async with CoordinatorUnderTest(loop, topics=topics, config=config) as test:
            await scenario(test)

    run_virtual(main)


class Handlers:
    """Calls them for the coordinator. The controllers answer every creation of a topic with `creation_error`."""

    def __init__(self, test: CoordinatorUnderTest, version: int) -> None:
        self._version = version
        self.commands: list[Command] = []
        self.creation_error = NONE
        self.warnings = ClientWarnings(FakeClock())

        def image() -> Any:
            return test.image

        self._broker: Any = SimpleNamespace(
            groups=test.coordinator,
            image=image,
            admin=SimpleNamespace(image=image, submit=self._submit),
            authorizer=open_authorizer(),
            client_warnings=self.warnings,
        )

    async def _submit(self, command: Command, timeout_ms: int) -> CommandResponse:
        self.commands.append(command)
        topics = [CreatedTopic(name=one.name, error_code=self.creation_error) for one in command.create_topics.topics]
        return CommandResponse(create_topics=CreateTopicsResult(topics=topics))

    async def call(self, name: str, **fields: Any) -> Any:
        context = RequestContext(self._broker, NOBODY, self._version, "client", "/127.0.0.1")
        handler = importlib.import_module(f"klamm.broker.kafka.handlers.{name}")
        response = await handler.handle(request_of(name, self._version, **fields), context)
        return over_the_wire(response, response_class(name, self._version))


@VERSIONS
def test_a_member_gets_its_tasks_and_the_endpoints_and_is_described(version: int) -> None:
    async def scenario(test: CoordinatorUnderTest) -> None:
        handlers = Handlers(test, version)
        joined = await handlers.call("streams_group_heartbeat", **JOIN)
        assert [(one.subtopology_id, one.partitions) for one in joined.active_tasks] == [("0", (0, 1))]
        assert [one.status_code for one in joined.status] == [6] * version  # it lacks the client tag
        [at] = joined.partitions_by_user_endpoint
        assert (at.user_endpoint.port, at.active_partitions[0].topic) == (40_000, "in")
        await test.failover()
        known = {"member_epoch": joined.member_epoch, "endpoint_information_epoch": joined.endpoint_information_epoch}
        same = {"rebalance_timeout": timedelta(milliseconds=-1), "topology": None, "user_endpoint": None}
        same |= dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"))
        stays = await handlers.call("streams_group_heartbeat", **(JOIN | same | known))
        assert (stays.error_code, stays.active_tasks, stays.partitions_by_user_endpoint) == (NONE, None, None)
        group, missing = (await handlers.call("streams_group_describe", group_ids=["g", "other"])).groups
        [member] = group.members
        assert (group.group_state, member.user_endpoint.host, member.task_offsets[0].offset) == ("Stable", "here", 7)
        assert group.topology.subtopologies[0].state_changelog_topics[0].partitions == 2
        assert missing.error_code == ErrorCode.GROUP_ID_NOT_FOUND

    run(scenario, all_topics(2), rack_aware_assignment_tags="zone")


def test_missing_internal_topics_are_created_for_the_client_and_it_hears_why_that_failed() -> None:
    async def scenario(test: CoordinatorUnderTest) -> None:
        handlers = Handlers(test, 1)
        assert (await handlers.call("streams_group_heartbeat", **JOIN)).heartbeat_interval.total_seconds() < 1
        [command] = handlers.commands
        [topic] = command.create_topics.topics
        assert (command.client_id, topic.name, topic.num_partitions, topic.replication_factor) == (
            "client",
            "store",
            2,
            -1,
        )
        assert dict(topic.configs) == {"cleanup.policy": "compact"}
        handlers.creation_error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        response = await handlers.call("streams_group_heartbeat", **JOIN)
        assert response.status[0].status_detail.endswith(f"store: {handlers.creation_error.message}")
        assert response.heartbeat_interval == timedelta(seconds=5)

    run(scenario, {"in": 2})


@pytest.mark.parametrize(("partitions", "expected"), [(1, []), (3, [("uneven_merge", "client", "g", "b")])])
def test_a_merge_gets_a_warning_if_its_topics_differ_in_their_partitions(partitions: int, expected: object) -> None:
    async def scenario(test: CoordinatorUnderTest) -> None:
        handlers = Handlers(test, 1)
        merge = {"topology": {"subtopologies": [{"subtopology_id": "0", "source_topics": ["a", "b"]}]}}
        joined = await handlers.call("streams_group_heartbeat", **(JOIN | merge))
        assert len(joined.active_tasks[0].partitions) == partitions
        warnings = [finding.warning for finding in handlers.warnings.current()]
        assert [(warning.kind, warning.client, warning.group, warning.topic) for warning in warnings] == expected

    run(scenario, {"a": 1, "b": partitions})


@pytest.mark.rules("K6")
def test_an_empty_group_changes_its_type_both_ways_and_keeps_its_offsets() -> None:
    async def scenario(test: CoordinatorUnderTest) -> None:
        groups = test.coordinator

        async def after_failover() -> tuple[object, ...]:
            await test.failover()
            [group] = groups.groups()
            return (
                group.type,
                group.state,
                (await groups.fetch_offsets(fetch_request("g", ("in", 0)))).offsets[0].offset,
            )

        member_id, generation = await test.joined("g", topics=("in",))
        await groups.commit_offsets(commit_request("g", {("in", 0): 5}, generation=generation, member_id=member_id))
        assert (await groups.streams_group_heartbeat(join_request("m"))).error is ErrorCode.GROUP_ID_NOT_FOUND
        await groups.leave(LeaveRequest("g", (LeavingMember(member_id, None),)))
        epoch = (await groups.streams_group_heartbeat(join_request("m"))).member_epoch
        assert await after_failover() == (GroupType.STREAMS, GroupState.STABLE, 5)
        old_version = commit_request("g", {("in", 0): 6}, generation=epoch, member_id="m")
        assert (await groups.commit_offsets(old_version)).errors == (ErrorCode.UNSUPPORTED_VERSION,)
        for sent, error in ((epoch + 1, ErrorCode.ILLEGAL_GENERATION), (epoch, NONE)):
            commit = transactional(commit_request("g", {("in", 0): 6}, generation=sent, member_id="m"))
            assert (await groups.commit_transaction_offsets(commit)).errors == (error,)
        await groups.end_transaction(0, end_marker(), 2)
        assert await groups.delete_groups(["g"]) == [ErrorCode.NON_EMPTY_GROUP]
        await groups.streams_group_heartbeat(heartbeat_request("m", -1))
        await test.joined("g", topics=("in",))
        assert await after_failover() == (GroupType.CLASSIC, GroupState.STABLE, 6)

    run(scenario, all_topics(2))


def test_a_deleted_group_stays_deleted_and_its_member_is_told_to_join_again() -> None:
    async def scenario(test: CoordinatorUnderTest) -> None:
        groups = test.coordinator
        await groups.streams_group_heartbeat(join_request("m"))
        await groups.leave(LeaveRequest("g", (LeavingMember("m", None),)))
        assert await groups.delete_groups(["g"]) == [NONE]
        await test.failover()
        assert not list(groups.groups())
        assert (await groups.streams_group_heartbeat(heartbeat_request("m", 2))).error is ErrorCode.UNKNOWN_MEMBER_ID

    run(scenario, all_topics(2))
