"""A node's list of problems: what replaces what, and how it is bounded."""

import re

import pytest
from harness.fake_clock import FakeClock
from klamm.node.monitoring.metrics import text_of
from klamm.node.monitoring.problem_metrics import problem_families
from klamm.node.problems import EVENTS_MAX, MESSAGE_LENGTH_MAX, PROBLEMS_MAX, Finding, Problems
from klamm.proto.problems import URGENCIES, is_fault
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.severity import EVENT_IS_RECENT_MS, Severity


def test_a_repeated_report_replaces_the_first_and_keeps_its_time() -> None:
    clock = FakeClock()
    problems = Problems(clock, broker_id=2)
    problems.report(ProblemKind.DAMAGED, "first", "orders", 0)
    first = problems.summary()
    clock.advance(1_000)
    problems.report(ProblemKind.DAMAGED, "first", "orders", 0)
    assert problems.summary() is first  # so no heartbeat carries it again
    problems.report(ProblemKind.DAMAGED, "second", "orders", 0, first_offset=5, end_offset=9)
    (problem,) = problems.summary().problems
    assert (problem.message, problem.broker_id, problem.end_offset) == ("second", 2, 9)
    assert problem.time_ms == first.problems[0].time_ms
    problems.clear(ProblemKind.CONFLICT, "orders", 0)
    assert problems.current() == [problem]
    problems.clear(ProblemKind.DAMAGED, "orders", 0)
    assert not problems.summary().problems


@pytest.mark.rules("44")
def test_a_report_is_bounded_and_notices_never_push_out_a_fault() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    for number in range(PROBLEMS_MAX):
        problems.report(ProblemKind.RECORDS_KEPT, "kept", "orders", number)
        problems.report(ProblemKind.REPAIRED, "repaired", "orders", number)
    for number in range(PROBLEMS_MAX + 7):
        problems.report(ProblemKind.DAMAGED, "x" * 5_000, "orders", number)
    report = problems.summary()
    assert [(each.kind, len(each.message)) for each in report.problems] == [
        (ProblemKind.DAMAGED, MESSAGE_LENGTH_MAX)
    ] * PROBLEMS_MAX
    assert (report.faults_left_out, report.notices_left_out) == (7, PROBLEMS_MAX)
    assert [each.partition for each in report.events] == list(range(PROBLEMS_MAX - EVENTS_MAX, PROBLEMS_MAX))


def test_metrics_count_all_problems_even_those_that_a_report_leaves_out() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    for number in range(PROBLEMS_MAX + 1):
        problems.report(ProblemKind.DAMAGED, "damaged", "orders", number)
    problems.report(ProblemKind.RECORDS_KEPT, "kept", "orders", 0)
    problems.report(ProblemKind.REPAIRED, "repaired", "orders", 0)
    assert {
        f'klamm_broker_problems{{kind="damaged"}} {PROBLEMS_MAX + 1}',
        'klamm_broker_problems{kind="conflict"} 0',
        'klamm_broker_notices{kind="records_kept"} 1',
        'klamm_broker_recoveries_total{kind="repaired"} 1',
    } <= metric_lines(problems)


def test_an_event_counts_as_a_notice_for_an_hour() -> None:
    clock = FakeClock()
    problems = Problems(clock, broker_id=1)
    problems.report(ProblemKind.REPAIRED, "repaired", "orders", 0)
    clock.advance(EVENT_IS_RECENT_MS - 1)
    assert 'klamm_broker_notices{kind="repaired"} 1' in metric_lines(problems)
    clock.advance(1)
    assert 'klamm_broker_notices{kind="repaired"} 0' in metric_lines(problems)


def test_a_flood_of_events_does_not_push_out_the_last_one_of_another_kind() -> None:
    problems = Problems(FakeClock(), controller_id=1)
    problems.report(ProblemKind.UNCLEAN_ELECTION, "lost")
    for number in range(2 * EVENTS_MAX):
        problems.report(ProblemKind.BEST_LOG_ELECTED, "elected", "orders", number)
    assert problems.summary().events[0].kind == ProblemKind.UNCLEAN_ELECTION
    assert 'klamm_broker_notices{kind="unclean_election"} 1' in metric_lines(problems)


def test_what_a_check_no_longer_finds_ends_and_the_rest_keeps_its_time() -> None:
    clock = FakeClock()
    problems = Problems(clock, broker_id=1)
    problems.update("other", [Finding(ProblemKind.DISK_FILLS_UP, "of another check")])
    problems.update("copies", [Finding(ProblemKind.COPY_BEHIND, "behind", topic) for topic in ("a", "b")])
    since_ms = clock.wall_ms()
    clock.advance(1_000)
    problems.update("copies", [Finding(ProblemKind.COPY_BEHIND, "stopped", "b")])
    assert [(each.message, each.time_ms) for each in problems.current()] == [
        ("of another check", since_ms),
        ("stopped", since_ms),
    ]
    assert problems.has(ProblemKind.COPY_BEHIND, "b")


def test_no_kind_and_no_group_pushes_another_out_of_a_report() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    flood = [Finding(ProblemKind.JOBS_EXPIRE, "old", "t", number, "loud") for number in range(2 * PROBLEMS_MAX)]
    problems.update("queues", [*flood, Finding(ProblemKind.JOBS_EXPIRE, "of another group", "t", 0, "quiet")])
    problems.report(ProblemKind.OPEN_TO_NODES, "of a less urgent kind")
    problems.report(ProblemKind.DAMAGED, "a fault", "t", 0)
    messages = [problem.message for problem in problems.summary().problems]
    assert messages[0] == "a fault"
    assert set(messages) == {"a fault", "old", "of another group", "of a less urgent kind"}


def test_the_events_of_one_group_do_not_push_out_that_of_another() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    for group_id in ("quiet", *["loud"] * 2 * EVENTS_MAX):
        problems.report(ProblemKind.JOBS_DELETED, "deleted", "t", 0, group_id=group_id)
    assert [event.group_id for event in problems.summary().events] == ["quiet", *["loud"] * (EVENTS_MAX - 1)]


def test_every_kind_has_a_severity() -> None:
    assert set(URGENCIES) == set(ProblemKind.values())


def test_no_fault_is_kept_from_the_alerts() -> None:
    assert [kind for kind, urgency in URGENCIES.items() if is_fault(kind) and urgency.severity is Severity.INFO] == []


def metric_lines(problems: Problems) -> set[str]:
    """Returns the metrics of a broker's problems, without the labels that follow from the kind."""
    text = "".join(piece for family in problem_families("broker", problems) for piece in text_of(family))
    return set(re.sub(r',severity="\w+",page="[^"]+"', "", text).splitlines())
