"""The active controller joins its own problems and those of the brokers."""

from dataclasses import replace

import pytest
from harness.fake_clock import FakeClock
from harness.metadata_cluster import cluster_of
from klamm.controller.problems import BROKERS_PROBLEMS_MAX, check_disk, check_quorum_size, cluster_report
from klamm.node.problems import PROBLEMS_MAX, Problems
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import Problem, ProblemKind, ProblemReport


def report_of(broker_id: int, count: int) -> ProblemReport:
    problems = Problems(FakeClock(), broker_id=broker_id)
    for number in range(count):
        problems.report(ProblemKind.DAMAGED, "damaged", "orders", number)
    return problems.summary()


@pytest.mark.rules("44")
def test_a_broker_that_serves_and_has_not_reported_is_named() -> None:
    report = cluster_report(Problems(FakeClock()), {BrokerId(2): report_of(2, 1)}, cluster_of(1, 2, 3).image)
    assert [problem.broker_id for problem in report.problems] == [2]
    assert report.unheard_brokers == [1, 3]


def test_a_controller_reports_its_disk_as_it_fills_up_and_is_freed() -> None:
    problems = Problems(FakeClock(), controller_id=1)

    def kinds_with(free_mb: int) -> list[int]:
        was_nearly_full = problems.has(ProblemKind.DISK_FILLS_UP)
        findings = check_disk(
            "/metadata", total_bytes=10**10, free_bytes=free_mb * 10**6, was_nearly_full=was_nearly_full
        )
        problems.update("disk", findings)
        return [problem.kind for problem in problems.current()]

    assert kinds_with(1_050) == []
    assert kinds_with(950) == [ProblemKind.DISK_FILLS_UP]
    assert kinds_with(1_050) == [ProblemKind.DISK_FILLS_UP]
    assert kinds_with(1) == [ProblemKind.DISK_IS_FULL]
    assert kinds_with(2_000) == []


def test_every_broker_has_a_share_and_the_rest_is_counted() -> None:
    ids = range(1, 21)
    sent = {BrokerId(each): report_of(each, PROBLEMS_MAX + 5) for each in ids}
    report = cluster_report(Problems(FakeClock()), sent, cluster_of(*ids).image)
    assert len(report.problems) == BROKERS_PROBLEMS_MAX
    assert {problem.broker_id for problem in report.problems} == set(ids)
    assert len(report.problems) + report.faults_left_out == len(ids) * (PROBLEMS_MAX + 5)


def test_problems_end_with_their_topic_and_their_broker() -> None:
    own = Problems(FakeClock(), controller_id=1)
    own.report(ProblemKind.ELECTION_WAITS, "waits", "deleted", 0)
    own.report(ProblemKind.CLOCK_OFF, "of a broker that was removed", broker_id=9)
    own.report(ProblemKind.CLOCK_OFF, "stays", broker_id=1)
    own.report(ProblemKind.CONTROLLERS_BEHIND, "stays, too", broker_id=9)
    report = cluster_report(own, {BrokerId(1): ProblemReport(), BrokerId(9): report_of(9, 1)}, cluster_of(1).image)
    assert sorted(problem.message for problem in report.problems) == ["stays", "stays, too"]


def test_a_single_controller_is_noted_only_under_several_brokers() -> None:
    own = Problems(FakeClock(), controller_id=1)
    image = cluster_of(1, 2).image
    own.update("quorum", check_quorum_size(image, is_only_voter=True))
    assert [problem.kind for problem in own.current()] == [ProblemKind.SINGLE_CONTROLLER]
    own.update("quorum", check_quorum_size(image, is_only_voter=False))
    assert own.current() == []

    worker = replace(image.brokers[BrokerId(2)], worker_of=BrokerId(1))
    own.update(
        "quorum", check_quorum_size(replace(image, brokers={**image.brokers, BrokerId(2): worker}), is_only_voter=True)
    )
    assert own.current() == []


def test_the_share_of_a_broker_has_each_kind_even_if_the_broker_sends_it_last() -> None:
    ids = range(1, 21)
    sent = ProblemReport(
        problems=[*[Problem(kind=ProblemKind.JOBS_EXPIRE)] * 99, Problem(kind=ProblemKind.CERTIFICATE_NOT_RENEWED)],
        events=[Problem(kind=ProblemKind.JOBS_DELETED), *[Problem(kind=ProblemKind.REPAIRED)] * 20],
    )
    report = cluster_report(Problems(FakeClock()), dict.fromkeys(map(BrokerId, ids), sent), cluster_of(*ids).image)
    assert [problem.kind for problem in report.problems].count(ProblemKind.CERTIFICATE_NOT_RENEWED) == len(ids)
    assert [event.kind for event in report.events].count(ProblemKind.JOBS_DELETED) == len(ids)
    assert (report.faults_left_out, report.notices_left_out) == (0, 100 * len(ids) - BROKERS_PROBLEMS_MAX)
