"""Which processes are judged by their own trend, and which are compared with their earlier lives."""

from campaigns.soak.leaks import TOLERANCES, find_leaks, last_span_s, levels, warm_up_s
from campaigns.soak.sampler import METRICS
from campaigns.soak.tables import as_text

MINUTES_20 = 1200.0


def series(began: int, length: int, value: float, growth: float = 0.0) -> list[tuple[float, float]]:
    return [(float(began + age), value + growth * age) for age in range(0, length, 2)]


def test_everything_that_processes_hold_is_judged() -> None:
    assert set(TOLERANCES) == set(METRICS)


def test_a_leak_of_one_process_is_named_and_no_other() -> None:
    processes = {
        "controller-1": [{"tasks": series(0, 1200, 40), "threads": series(0, 1200, 9)}],
        "controller-2": [{"tasks": series(0, 1200, 40, growth=0.02), "threads": series(0, 1200, 9)}],
    }
    findings = find_leaks(processes, MINUTES_20)
    assert [(each.process, each.metric) for each in findings if each.rises] == [("controller-2", "tasks")]
    assert len(findings) == 4 and all(each.trend is not None for each in findings)


def test_growth_during_the_warm_up_is_no_leak() -> None:
    warming = [(float(second), 1e8 + 1e6 * min(second, 200)) for second in range(0, 1200, 2)]
    (finding,) = find_leaks({"controller-1": [{"resident memory": warming}]}, MINUTES_20)
    assert finding.trend is not None and not finding.rises
    assert warm_up_s(MINUTES_20) == 720


def test_a_broker_that_is_restarted_is_compared_with_its_earlier_lives() -> None:
    steady = [{"file descriptors": series(60 * life, 50, 90, growth=1.0)} for life in range(20)]
    (finding,) = find_leaks({"broker-1": steady}, MINUTES_20)
    assert finding.trend is not None and not finding.rises and finding.lives == 20
    leaking = [{"file descriptors": series(60 * life, 50, 90 + life, growth=1.0)} for life in range(20)]
    assert find_leaks({"broker-1": leaking}, MINUTES_20)[0].rises


def test_the_last_hour_is_measured_in_spite_of_a_peak_at_its_end() -> None:
    points = [(float(second), 100 + max(0, second - 5400) / 1000) for second in range(0, 9000, 10)]
    first, last = levels([*points, (9000.0, 200.0)], last_span_s(9000))
    assert (first, round(last, 1)) == (100, 103.5)


def test_a_table_is_reported_if_it_has_a_known_limit_or_keeps_growing() -> None:
    sizes = {
        "FetchSessions._sessions": series(0, 1200, 50),
        "Callers._callers": series(0, 1200, 200),
        "Leak._names": series(0, 1200, 0, growth=1.0),
        "Steady._names": series(0, 1200, 900),
    }
    rows = [row.split() for row in as_text({"broker-1": sizes}, 720).splitlines()[1:]]
    assert [(row[1], row[-1]) for row in rows] == [
        ("Callers._callers", "level"),
        ("FetchSessions._sessions", "filled"),
        ("Leak._names", "growing"),
    ]


def test_too_short_a_run_is_not_judged() -> None:
    lives = [{"tasks": series(60 * life, 50, 40)} for life in range(3)]
    (finding,) = find_leaks({"broker-1": lives}, 180)
    assert finding.trend is None and not finding.rises
