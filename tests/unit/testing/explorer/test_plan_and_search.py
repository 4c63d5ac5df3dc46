"""The explorer's choices, with made-up requests and a made-up test."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing.bad_record import VALUES, BadRecord
from klamm.testing.explorer.options import read_options
from klamm.testing.explorer.plan import make_plan
from klamm.testing.explorer.report import finding_lines, summary_lines
from klamm.testing.explorer.search import explore
from klamm.testing.explorer.trial import Failure, FailureKind, Run, Trial, family_of


def request(api: str, topic: str | None = None, *, at: float = 0.0, **fields: Any) -> SeenRequest:
    partitions = (SeenPartition(topic=topic, producer_id=fields.pop("producer_id", None)),) if topic else ()
    given = {"client": "shop", "partitions": partitions, **fields}
    return SeenRequest(began=at, answered=at, broker=1, connection=1, api=api, version=1, **given)


STEP = (request("Produce", "invoices", acks=-1), request("OffsetCommit", "orders", group="billing", at=2.0))
SHOP = Run(
    requests=(request("JoinGroup", group="billing"), request("Fetch", "orders"), *STEP * 5),
    brokers=3,
    seeded=("orders", "unread"),
    programs="running",
    seconds=1.0,
)


def lines_of(*baselines: Run, **options: Any) -> list[str]:
    plan = make_plan(baselines, read_options(**options))
    return ["; ".join(cause.as_code() for cause in trial) for trial in plan.trials]


def failing(when: Callable[[Trial], bool], kind: FailureKind = "assertion") -> Callable[[Trial, float | None], Run]:
    def run(trial: Trial, patience_s: float | None) -> Run:
        if not when(trial):
            return replace(SHOP, fired=trial)
        seconds = (patience_s or 30.0) if kind == "timeout" else 1.0
        return replace(SHOP, fired=trial, failure=Failure(kind, "order 7 has 2 invoices\nmore"), seconds=seconds)

    return run


def has(*families: str) -> Callable[[Trial], bool]:
    return lambda trial: set(families) <= {family_of(cause) for cause in trial}


def test_the_usual_bugs_come_first() -> None:
    assert lines_of(SHOP)[:4] == [
        'klamm.on("Produce", topic="invoices", nth=3).lose_response()',
        'klamm.on("OffsetCommit", group="billing", nth=3).kill()',
        'klamm.on("OffsetCommit", group="billing", nth=3).kill(after_work=True)',
        'klamm.on("Produce", topic="invoices", nth=3).kill(seconds=3.3)',
    ]


def test_a_lost_response_of_an_idempotent_producer_can_wait() -> None:
    run = replace(SHOP, requests=(request("Produce", "invoices", acks=1, producer_id=5),))
    assert lines_of(run)[0] == 'klamm.on("Produce", topic="invoices").lose_broker()'


def test_the_middle_the_first_and_the_last_request_are_hit() -> None:
    trials = make_plan([SHOP], read_options(only="late", seeds=0)).trials
    assert [rule.selector.nth for (rule,) in trials] == [3, 1, 5]


def test_the_last_write_is_refused_early_because_no_later_one_makes_up_for_it() -> None:
    assert 'klamm.on("Produce", topic="invoices", nth=5).error("UNKNOWN_SERVER_ERROR")' in lines_of(SHOP)[:10]


def test_names_that_change_between_runs_are_not_used() -> None:
    runs = [
        replace(
            SHOP, requests=(request("Produce", f"t{n}", client=f"c{n}"), request("Fetch", f"t{n}")), seeded=(f"t{n}",)
        )
        for n in (1, 2)
    ]
    assert lines_of(*runs, only=["late", "bad_record"])[::2] == [
        'klamm.bad_record(None, "malformed")',
        'klamm.on("Produce").late(0.3)',
        'klamm.bad_record(None, "empty")',
    ]


def test_clients_are_named_where_they_differ_and_can_be_chosen() -> None:
    run = replace(SHOP, requests=(request("Produce", "t"), request("Produce", "t", client="test")))
    assert lines_of(run, only="late", clients="shop") == ['klamm.on("Produce", topic="t", client="shop").late(0.3)']


@pytest.mark.parametrize(
    ("changes", "absent", "note"),
    [
        ({"programs": "none"}, "kill", "runs none"),
        ({"programs": "finished", "requests": STEP[:1]}, "kill", "only writes"),
        ({"brokers": 1}, "kill_broker", "one broker"),
    ],
)
def test_faults_that_do_not_apply_are_left_out_with_a_note(changes: dict[str, Any], absent: str, note: str) -> None:
    plan = make_plan([replace(SHOP, **changes)], read_options())
    assert not any(map(has(absent), plan.trials))
    assert note in plan.notes[0]


def test_bad_records_go_to_topics_that_are_seeded_and_read_and_duplicates_need_asking() -> None:
    def bad(**options: Any) -> set[BadRecord]:
        return {t[0] for t in make_plan([SHOP], read_options(**options)).trials if isinstance(t[0], BadRecord)}

    assert {record.topic for record in bad()} == {"orders"}
    assert bad(also="duplicate_record") - bad() == {BadRecord("orders", "duplicate")}


def test_the_producer_of_the_test_is_not_hit_but_gets_bad_records() -> None:
    requests = (request("Produce", "orders", client_port=1), request("Fetch", "orders", client_port=2))
    run = replace(SHOP, requests=requests, seeded=(), program_ports=frozenset({2}))
    assert {line for line in lines_of(run) if "Produce" in line} == {
        f'klamm.on("Produce", topic="orders").bad_record("{kind}")' for kind in VALUES
    }


def test_a_seed_fixes_the_mixtures() -> None:
    assert lines_of(SHOP, seed=1) == lines_of(SHOP, seed=1) != lines_of(SHOP, seed=100)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"second": 1}, "did you mean 'seconds'"),
        ({"seconds": "1"}, "must be a number"),
        ({"runs": -1}, "whole number"),
        ({"skip": "kil"}, "did you mean 'kill'"),
        ({"only": "kill", "skip": "kill"}, "no fault is left"),
        ({"clients": 5}, "list of names"),
    ],
)
def test_wrong_options_are_explained(options: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        read_options(**options)


def test_a_failure_is_shrunk_and_repeated() -> None:
    finding = explore(failing(has("lose_response")), read_options()).finding
    assert finding_lines(finding) == [
        "order 7 has 2 invoices",
        "Smallest cause:",
        '    klamm.on("Produce", topic="invoices").lose_response()',
        "With it, 5 of 5 runs failed.",
    ]


def test_a_mixture_is_shrunk_to_the_faults_that_it_needs() -> None:
    finding = explore(failing(has("kill", "lose_response")), read_options(runs=500, seeds=50)).finding
    assert sorted(map(family_of, finding.cause)) == ["kill", "lose_response"]


def test_the_full_timeout_is_waited_for_once() -> None:
    exploration = explore(failing(has("kill"), "timeout"), read_options())
    assert [run.seconds for _, run in exploration.runs if run.failure] == [30.0, 5, 5, 5]


def test_a_failure_without_faults_is_reported_as_such() -> None:
    exploration = explore(failing(lambda trial: True), read_options())
    assert len(exploration.runs) == 1
    assert "fails without any fault" in finding_lines(exploration.finding)[1]


def test_a_failure_whose_fault_hit_nothing_is_not_blamed_on_it() -> None:
    finding = explore(lambda trial, _: replace(failing(bool)(trial, None), fired=()), read_options()).finding
    assert "passed at first" in finding_lines(finding)[1]


@pytest.mark.parametrize(
    ("family", "kind", "counts"),
    [
        ("bad_record", "surplus", False),
        ("bad_record", "assertion", True),
        ("bad_record", "crash", True),
        ("bad_record", "lost", True),
        ("refusal", "crash", False),
        ("refusal", "lost", True),
    ],
)
def test_failures_that_a_correct_program_may_cause_do_not_count(family: str, kind: FailureKind, counts: bool) -> None:
    exploration = explore(failing(has(family), kind), read_options(only=family))
    assert (exploration.finding is not None) == counts
    assert any(line.startswith("Excused") for line in summary_lines(exploration)) != counts


@pytest.mark.parametrize("budget", [{"runs": 3}, {"seconds": 5}])
def test_the_summary_says_what_the_budget_left_out(budget: dict[str, int]) -> None:
    lines = summary_lines(explore(failing(lambda trial: False), read_options(**budget)))
    assert lines[:2] == ["nothing found in 5 runs (5 s), 0 excused", "Tried: 1 lose_response, 2 kill."]
    assert lines[2].startswith("Left out, because the budget was spent: ")
