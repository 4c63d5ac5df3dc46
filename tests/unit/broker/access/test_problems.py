"""Problems name only the topics that a client may describe."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from harness.fake_clock import FakeClock
from harness.grpc_service import Call, grpc_service
from harness.metadata_cluster import cluster_of
from klamm.broker.access.problems import hide_groups, hide_topics
from klamm.broker.groups.epoch_floor import EpochFloor
from klamm.broker.rpc.admin import _hidden_topics
from klamm.client.network.problems import hidden_topics
from klamm.cluster.security.acls import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from klamm.node.problems import GROUP_ID_LENGTH_MAX, Finding, Problems
from klamm.node.security.authorization import Authorization
from klamm.operations.status.cluster_status import ClusterStatus
from klamm.proto.broker_pb2 import DescribeClusterRequest, DescribeClusterResponse
from klamm.proto.command_pb2 import CreateAclsCommand
from klamm.proto.controller_pb2 import DescribeQuorumResponse
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.severity import Severity


@pytest.mark.rules("44")
def test_a_problem_of_a_hidden_topic_stays_without_its_name() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    for topic in ("orders", "salaries"):
        problems.report(ProblemKind.DAMAGED, f"{topic}-3/0.log is damaged", topic, 3, first_offset=5, end_offset=9)
        problems.report(ProblemKind.REPAIRED, f"{topic}-3/0.log was repaired", topic, 3)
    report = problems.summary()
    hide_topics(report, {"orders"}.__contains__)
    assert b"salaries" not in report.SerializeToString()
    assert [(each.topic, each.partition, each.end_offset) for each in report.problems] == [
        ("orders", 3, 9),
        ("", -1, -1),
    ]


def test_describe_cluster_hides_topics_in_the_reports_of_the_broker_and_of_the_controller() -> None:
    """Without rules for it, everybody may describe the cluster. A rule for the topic denies it to everybody."""
    cluster = cluster_of(1)
    rule = AccessControlEntry(
        resource_type=ResourceType.TOPIC,
        name="salaries",
        pattern_type=PatternType.LITERAL,
        principal="User:*",
        host="*",
        operation=Operation.ALL,
        permission=Permission.DENY,
    )
    cluster.run(create_acls=CreateAclsCommand(entries=[rule.to_message()]))
    problems = Problems(FakeClock(), broker_id=1)
    problems.report(ProblemKind.DAMAGED, "salaries-3/0.log is damaged", "salaries", 3)
    controller = SimpleNamespace(
        describe_quorum=AsyncMock(return_value=DescribeQuorumResponse(problems=problems.summary())),
        standby_problems=AsyncMock(return_value={2: problems.summary()}),
    )
    service = grpc_service(
        commands=SimpleNamespace(image=lambda: cluster.image, controller=controller, broker_id=1),
        replica_manager=SimpleNamespace(
            partitions=SimpleNamespace(problems=problems), log_dirs=SimpleNamespace(is_for_tests=False)
        ),
        groups=SimpleNamespace(epoch_floor=EpochFloor(lambda: cluster.image, FakeClock())),
        authorization=Authorization(enabled=True, allows_without_entries=True),
        image=lambda: cluster.image,
    )
    call: Any = Call()
    response = asyncio.run(service.DescribeCluster(DescribeClusterRequest(), call))
    assert len(response.own_problems.problems) == len(response.quorum.problems.problems) == 1
    assert len(response.standby_problems[2].problems) == 1
    assert b"salaries" not in response.SerializeToString()
    assert problems.summary().problems[0].topic == "salaries"


@pytest.mark.parametrize(("minimum", "severity"), [("2", Severity.WARNING), ("3", Severity.CRITICAL)])
def test_refused_writes_are_critical_for_a_user_who_may_not_describe_the_topic(
    minimum: str, severity: Severity
) -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("salaries", 1, 3)
    cluster.configure("salaries", min_insync_replicas=minimum)
    cluster.fence(cluster.partition("salaries").replicas[-1])
    hidden = asyncio.run(_hidden_topics(cluster.image, lambda _: False))

    counts = hidden_topics(DescribeClusterResponse(hidden_topics=hidden))
    status = ClusterStatus("id", "", 1, "controller-1", nodes=(), topics=(), hidden_topics=counts)
    assert status.severity is severity


def test_a_problem_of_a_hidden_group_or_topic_does_not_name_the_group() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    long_id = "secret" + "x" * GROUP_ID_LENGTH_MAX
    readers = ("orders", "billing"), ("orders", "secret"), ("salaries", "payroll"), ("orders", long_id)
    problems.update("stalls", [Finding(ProblemKind.GROUP_STALLED, name, topic, 0, name) for topic, name in readers])
    report = problems.summary()
    hide_topics(report, {"orders"}.__contains__)
    hide_groups(report, lambda name: name not in ("secret", long_id))
    assert [problem.group_id for problem in report.problems] == ["billing", "", "", ""]
    assert b"secret" not in report.SerializeToString()
    assert b"payroll" not in report.SerializeToString()
    assert all("group_stalled" in problem.message for problem in report.problems[1:])  # so one knows what is wrong
