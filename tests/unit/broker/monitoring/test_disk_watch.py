"""The notice about a disk that fills up."""

from uuid import UUID

import pytest
from harness.log_builder import SMALL, append
from harness.several_disks import FakeFileSystem, registered
from klamm.broker.access.problems import hide_topics
from klamm.broker.monitoring.disk_watch import check_log_dirs
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.controller_pb2 import DISK_NEARLY_FULL
from klamm.proto.problems_pb2 import Problem, ProblemKind, ProblemReport


@pytest.fixture
def message() -> str:
    dirs = registered(FakeFileSystem(), "/a")
    sizes = [("logs", 0, 100), ("clicks", 0, 200), ("clicks", 1, 200), ("orders", 0, 300), ("tiny", 0, 1)]
    for number, (topic, partition, size) in enumerate(sizes, 1):
        append(dirs.create(topic, UUID(int=number), partition, SMALL), bytes(size))
    dirs.gauges[0].state = DISK_NEARLY_FULL
    (finding,) = check_log_dirs(dirs, lambda _: TopicConfig.resolve({}))
    assert finding.kind == ProblemKind.DISK_FILLS_UP
    return finding.message


def test_it_names_the_largest_topics_and_the_command_that_frees_their_space(message: str) -> None:
    assert "`klamm topics trim TOPIC --offset end`" in message
    assert message.endswith("Largest topics: clicks, orders, logs.")


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ({"cleanup.policy": "compact"}, "cleanup.policy=compact,delete"),
        ({"klamm.keeps.jobs": "true"}, "run their workers"),
        ({"remote.storage.enable": "true"}, "local.retention"),
    ],
)
def test_the_advice_suits_the_largest_topic(settings: dict[str, str], advice: str) -> None:
    dirs = registered(FakeFileSystem(), "/a")
    append(dirs.create("large", UUID(int=1), 0, SMALL), bytes(100))
    dirs.gauges[0].state = DISK_NEARLY_FULL
    (finding,) = check_log_dirs(dirs, lambda _: TopicConfig.resolve(settings))
    assert advice in finding.message


@pytest.mark.parametrize(("hidden", "is_named"), [("logs", False), ("tiny", True)])
def test_it_names_no_topic_that_the_user_may_not_describe(message: str, hidden: str, is_named: bool) -> None:
    report = ProblemReport(problems=[Problem(kind=ProblemKind.DISK_FILLS_UP, message=message)])
    hide_topics(report, lambda topic: topic != hidden)
    assert "a tenth of its space" in report.problems[0].message
    assert ("logs" in report.problems[0].message) == is_named
