"""The explorer's choices, with made-up requests and a made-up test."""

import json
import re
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing.bad_record import VALUES, BadRecord
from klamm.testing.explorer.board import Board
from klamm.testing.explorer.options import read_options
from klamm.testing.explorer.plan import make_plan
from klamm.testing.explorer.progress import Progress
from klamm.testing.explorer.report import finding_lines, summary_lines
from klamm.testing.explorer.search import explore, help_explore
from klamm.testing.explorer.trial import Failure, FailureKind, Run, Trial, family_of, kind_of, outage_seconds_of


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


def test_a_queue_worker_gets_bad_records() -> None:
    run = replace(SHOP, requests=(request("ShareFetch", "orders", group="mailers"),))
    assert set(lines_of(run, only="bad_record")) == {f'klamm.bad_record("orders", "{kind}")' for kind in VALUES}


@pytest.mark.parametrize("read", ["Fetch", "ShareFetch"])
def test_the_producer_of_the_test_is_not_hit_but_gets_bad_records(read: str) -> None:
    requests = (request("Produce", "orders", client_port=1), request(read, "orders", client_port=2))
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
        ({"outage_seconds": 0}, "more than 0 seconds"),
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
    finding = explore(failing(has("lose_response")), read_options()).findings[0]
    assert finding_lines(finding) == [
        "order 7 has 2 invoices",
        "Smallest cause:",
        '    klamm.on("Produce", topic="invoices").lose_response()',
        "With it, 5 of 5 runs failed.",
    ]


def test_a_mixture_is_shrunk_to_the_faults_that_it_needs() -> None:
    finding = explore(failing(has("kill", "lose_response")), read_options(runs=500, seeds=50)).findings[0]
    assert sorted(map(family_of, finding.cause)) == ["kill", "lose_response"]


def test_the_full_timeout_is_waited_for_once() -> None:
    exploration = explore(failing(has("kill"), "timeout"), read_options())
    assert [run.seconds for _, run in exploration.runs if run.failure] == [30.0, 5, 5, 5]


def test_a_failure_without_faults_is_reported_as_such() -> None:
    exploration = explore(failing(lambda trial: True), read_options())
    assert len(exploration.runs) == 1
    assert "fails without any fault" in finding_lines(exploration.findings[0])[1]


def test_a_failure_whose_fault_hit_nothing_is_not_blamed_on_it() -> None:
    finding = explore(lambda trial, _: replace(failing(bool)(trial, None), fired=()), read_options()).findings[0]
    assert "passed at first" in finding_lines(finding)[1]


@pytest.mark.parametrize(
    ("family", "kind", "counts"),
    [
        ("bad_record", "surplus", False),
        ("bad_record", "assertion", True),
        ("bad_record", "crash", True),
        ("refusal", "crash", True),
        ("refusal", "assertion", True),
    ],
)
def test_failures_that_a_correct_program_may_cause_do_not_count(family: str, kind: FailureKind, counts: bool) -> None:
    exploration = explore(failing(has(family), kind), read_options(only=family))
    assert bool(exploration.findings) == counts
    assert any(line.startswith("Excused") for line in summary_lines(exploration)) != counts


def test_a_program_that_stays_down_after_a_refusal_gets_both_remedies() -> None:
    [finding] = explore(failing(has("refusal"), "crash"), read_options(only="refusal")).findings
    advice = finding_lines(finding)[-1]
    assert "klamm.run" in advice and 'skip="refusal"' in advice


def test_the_summary_says_what_share_of_the_plan_was_tried() -> None:
    exploration = explore(failing(lambda trial: False), read_options(runs=3))
    lines, size = summary_lines(exploration), len(exploration.plan)
    assert lines[:2] == ["nothing found in 5 runs (5 s), 0 excused", "Tried: 1 lose_response, 1 kill, 1 evict."]
    assert lines[2] == f"Covered: 3 of {size} runs in the plan ({300 // size}%)."
    assert lines[3].startswith("The plan has only these faults: ") and "2 outage of 12 s" in lines[3]
    assert sum(int(count) for count in re.findall(r"[:,] (\d+) ", lines[3])) == size
    assert lines[4].startswith("Left out, because the budget was spent: ")


@pytest.mark.parametrize(
    ("options", "reasons"),
    [
        ({"runs": 500}, ["after the failure"]),
        ({"runs": 1}, ["because the budget was spent"]),
        ({"seconds": 0.1, "keep_going": True}, ["because the budget was spent", "after the failure"]),
        ({"runs": 500, "keep_going": True}, ["after the failure"]),
    ],
)
def test_the_budget_is_blamed_for_what_it_has_left_out(options: dict[str, Any], reasons: list[str]) -> None:
    exploration = explore(failing(has("lose_response")), read_options(**options))
    assert re.findall(r"Left out, (.*):", "\n".join(summary_lines(exploration))) == reasons


def test_a_reader_and_a_writer_get_an_outage_at_their_first_request() -> None:
    assert lines_of(SHOP, only="outage") == [
        'klamm.on("Fetch", topic="orders").outage(12.0)',
        'klamm.on("Produce", topic="invoices").outage(12.0)',
    ]
    assert all(line.endswith(".outage(40.0)") for line in lines_of(SHOP, only="outage", outage_seconds=40))
    assert sum("outage" in line for line in lines_of(SHOP, seeds=500)) == 2  # it is in no mixture
    assert not any("outage" in line for line in lines_of(SHOP, skip="outage"))


@pytest.mark.parametrize(("brokers", "partition"), [(3, ", partition=1"), (1, "")])
def test_a_reader_of_several_brokers_has_an_outage_of_one_partition_with_records(brokers: int, partition: str) -> None:
    parts = tuple(SeenPartition(topic="orders", partition=n, records=count) for n, count in enumerate((2, 2, 0)))
    run = replace(SHOP, requests=(request("Fetch", partitions=parts),), brokers=brokers)
    assert lines_of(run, only="outage") == [f'klamm.on("Fetch", topic="orders"{partition}).outage(12.0)']


def test_the_outage_of_a_topic_without_records_can_wait() -> None:
    busy = request("Fetch", partitions=(SeenPartition(topic="orders", partition=0, records=1),))
    run = replace(SHOP, requests=(request("Fetch", "idle"), busy))
    assert lines_of(run, only="outage")[0] == 'klamm.on("Fetch", topic="orders").outage(12.0)'


@pytest.mark.parametrize("seconds", [0.1, 60])
def test_both_outages_are_tried_and_take_no_time_from_other_faults(seconds: float) -> None:
    def run(trial: Trial, patience_s: float | None) -> Run:
        return replace(SHOP, fired=trial, seconds=1 + outage_seconds_of(trial))

    with_outages = explore(run, read_options(seconds=seconds)).tried.keys()
    without = explore(run, read_options(seconds=seconds, skip="outage")).tried.keys()
    assert with_outages >= without
    assert list(map(kind_of, with_outages - without)) == ["outage", "outage"]


@pytest.mark.parametrize("family", ["bad_record", "refusal", "second_copy", "outage"])
def test_a_hint_shows_the_mark_that_it_recommends(family: str) -> None:
    [finding] = explore(failing(has(family)), read_options(only=family)).findings
    assert "@pytest.mark.klamm_explore(" in finding_lines(finding)[-1]


def test_one_fault_of_each_kind_is_tried_whatever_the_clock_says() -> None:
    exploration = explore(failing(lambda trial: False), read_options(seconds=0.1))
    kinds, tried = set(map(kind_of, exploration.plan)) - {"mixed"}, list(map(kind_of, exploration.tried))
    assert set(tried[: len(kinds) + 1]) == kinds  # there are two outages
    assert len(tried) < len(exploration.plan)
    assert tried.count("kill") >= 3  # before a commit, after it, and before a write


def test_searches_resume_until_the_plan_is_covered_and_then_begin_again() -> None:
    progress, tried = Progress(), []
    for _ in range(4):
        exploration = explore(
            failing(lambda trial: False), read_options(only="late", seeds=0, runs=1), progress=progress
        )
        progress = Progress.read(json.loads(json.dumps(asdict(exploration.progress))))
        tried += [rule.selector.nth for (rule,) in exploration.tried]
    assert tried == [3, 1, 5, 3]


@pytest.mark.parametrize("family", ["kill", "late"])
def test_a_resumed_search_finds_a_new_bug_that_a_first_search_would_find(family: str) -> None:
    options, progress, covered = read_options(seconds=0.1), Progress(), 0
    for _ in range(3):
        exploration = explore(failing(lambda trial: False), options, progress=progress)
        progress = exploration.progress
        assert len(progress.passed) > covered
        covered = len(progress.passed)
    best = next(trial for trial in exploration.plan if kind_of(trial) == family)
    assert explore(failing(lambda trial: trial == best), options, progress=progress).findings


def test_a_fault_that_has_failed_is_tried_first_and_other_programs_start_over() -> None:
    test = failing(has("late"))
    first = explore(test, read_options())
    again = explore(test, read_options(), progress=first.progress)
    assert len(first.tried) > 1 and list(again.tried.values()) == [True]
    other = explore(lambda *run: replace(test(*run), program_names=("new",)), read_options(), progress=first.progress)
    assert other.tried == first.tried


def test_a_search_that_keeps_going_lists_each_cause_once() -> None:
    test = failing(lambda trial: has("late")(trial) or has("move_coordinator")(trial))
    exploration = explore(test, read_options(keep_going=True, runs=500))
    assert sorted(kind_of(each.cause) for each in exploration.findings) == ["late", "move_coordinator"]


@pytest.mark.parametrize("fails_at_helper", [False, True])
def test_workers_share_a_plan_and_a_failure_that_only_a_helper_sees_counts(
    tmp_path: Path, fails_at_helper: bool
) -> None:
    board, options, has_helped = Board(tmp_path), read_options(only="late", seeds=0), threading.Event()

    def as_helper(trial: Trial, patience_s: float | None) -> Run:
        if trial:
            has_helped.set()
        return failing(lambda trial: bool(trial) and fails_at_helper)(trial, None)

    def as_owner(trial: Trial, patience_s: float | None) -> Run:
        assert not trial or has_helped.wait(30)
        return replace(SHOP, fired=trial)

    with board.own():
        helper = threading.Thread(target=help_explore, args=(as_helper, options, board, "one"))
        helper.start()
        exploration = explore(as_owner, options, board=board)
    helper.join()
    assert bool(exploration.findings) == fails_at_helper
    assert fails_at_helper or sorted(rule.selector.nth for trial, _ in exploration.runs for rule in trial) == [1, 3, 5]


def test_the_owner_runs_the_trial_of_a_helper_that_has_died(tmp_path: Path) -> None:
    board, options, has_died, taken = Board(tmp_path), read_options(only="late", seeds=0), threading.Event(), []

    def as_helper(trial: Trial, patience_s: float | None) -> Run:
        if not trial:
            return SHOP
        taken.append(trial)
        has_died.set()
        raise SystemExit

    def as_owner(trial: Trial, patience_s: float | None) -> Run:
        assert not trial or has_died.wait(30)
        return failing(taken.__contains__)(trial, None)

    with ThreadPoolExecutor() as threads, board.own():
        threads.submit(help_explore, as_helper, options, board, "one")
        assert explore(as_owner, options, board=board).findings


def test_a_refusal_is_followed_by_a_kill_at_the_next_write_unless_either_is_skipped() -> None:
    assert lines_of(SHOP, only="refusal_kill")[0] == (
        'klamm.on("Produce", topic="invoices", nth=3).error("UNKNOWN_SERVER_ERROR"); '
        'klamm.on("Produce", topic="invoices", nth=4).kill(seconds=3.3)'
    )
    assert not any("kill(" in line for line in lines_of(SHOP, skip="kill"))


@pytest.mark.parametrize(
    ("brokers", "action"), [(3, "times=2).delay(2.0)"), (1, 'times=4).error("NOT_LEADER_OR_FOLLOWER")')]
)
def test_each_partition_that_has_records_is_slow_in_turn(brokers: int, action: str) -> None:
    parts = tuple(SeenPartition(topic="orders", partition=n, records=n) for n in range(3))
    run = replace(SHOP, requests=(request("Fetch", partitions=parts),), brokers=brokers)
    assert lines_of(run, only="slow_partition", seeds=0) == [
        f'klamm.on("Fetch", topic="orders", partition={n}, {action}' for n in (1, 2)
    ]
