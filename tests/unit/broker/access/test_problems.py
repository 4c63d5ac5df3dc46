"""Problems name only the topics that a client may describe."""

from __future__ import annotations

from harness.fake_clock import FakeClock
from klamm.broker.access.problems import hide_topics
from klamm.cluster.problems import Problems
from klamm.proto.problems_pb2 import ProblemKind


def test_rule_44_a_problem_of_a_hidden_topic_stays_without_its_name() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    for topic in ("orders", "salaries"):
        problems.report(topic, 3, ProblemKind.DAMAGED, f"{topic}-3/0.log is damaged", first_offset=5, end_offset=9)
        problems.note(topic, 3, ProblemKind.REPAIRED, f"{topic}-3/0.log was repaired")
    report = problems.summary()
    hide_topics(report, {"orders"}.__contains__)
    assert b"salaries" not in report.SerializeToString()
    assert [(each.topic, each.partition, each.end_offset) for each in report.problems] == [
        ("orders", 3, 9),
        ("", -1, -1),
    ]
