"""Which of the matching requests are hit, and which faults are refused."""

from dataclasses import replace
from typing import Any

import pytest
from harness.seen_requests import seen
from klamm.deploy.control.fault_table import FaultTable
from klamm.deploy.control.rule_check import check_rule
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenPartition
from klamm.testing.fault_target import FaultTarget

LOSE = Action(kind="lose_request")


class Rules:
    """Like the kit, but `on` returns rules."""

    def on(self, api: str | None = None, **selector: Any) -> FaultTarget[FaultRule]:
        return FaultTarget(Selector(api=api, **selector), lambda rule: rule)


def rule_of(code: str) -> FaultRule:
    rule: FaultRule = eval(code, {"klamm": Rules()})
    check_rule(rule)
    return rule


def hit_numbers(count: int, **selector: Any) -> list[int]:
    table = FaultTable()
    fault = table.add(FaultRule(Selector(**selector), LOSE))
    return [number for number in range(1, count + 1) if table.decide([fault.id], seen("Produce"), after_work=False)]


@pytest.mark.parametrize(
    ("selector", "expected"),
    [({}, [1]), ({"nth": 3}, [3]), ({"nth": 2, "times": 2}, [2, 3]), ({"nth": 4, "times": None}, [4, 5])],
)
def test_counts(selector: dict[str, Any], expected: list[int]) -> None:
    assert hit_numbers(5, **selector) == expected


def test_a_seed_fixes_the_share_that_is_hit() -> None:
    first, again, other = (hit_numbers(400, times=None, rate=0.25, seed=seed) for seed in (1, 1, 2))
    assert first == again != other
    assert 70 < len(first) < 130
    assert hit_numbers(400, times=3, rate=0.25, seed=1) == first[:3]


def test_an_outage_hits_all_requests_from_the_nth_until_its_time_is_over() -> None:
    table = FaultTable()
    fault = table.add(FaultRule(Selector(nth=2), Action(kind="outage", seconds=12)))
    requests = [replace(seen("Produce"), began=began) for began in (1, 5, 5.1, 16.9, 17, 30)]
    hit = [request.began for request in requests if table.decide([fault.id], request, after_work=False)]
    assert (hit, fault.outage_end) == ([5, 5.1, 16.9], 17)


def test_two_faults_for_one_request_take_turns_but_a_delay_hits_each() -> None:
    table = FaultTable()
    slow = FaultRule(Selector(times=None), Action(kind="delay", seconds=1))
    ids = [table.add(rule).id for rule in (FaultRule(Selector(), LOSE), FaultRule(Selector(), LOSE), slow)]
    hits = [[each.id for each in table.decide(ids, seen("Produce"), after_work=False)] for _ in range(3)]
    assert hits == [[3, 1], [3, 2], [3]]


def test_a_fault_after_the_work_passes_over_a_write_that_was_not_done() -> None:
    table = FaultTable()
    ids = [table.add(FaultRule(Selector(topic="a"), Action(kind="lose_response"))).id]
    elsewhere = "NOT_LEADER_OR_FOLLOWER"
    for refused_topic, is_hit in (("a", False), ("b", True)):
        parts = tuple(SeenPartition(topic=name, error=elsewhere if name == refused_topic else None) for name in "ab")
        assert bool(table.decide(ids, seen("Produce", error=elsewhere, partitions=parts), after_work=True)) == is_hit


@pytest.mark.parametrize(
    ("selector", "matches"),
    [
        ({"api": "Produce", "client": "shop", "broker": 1, "topic": "a", "partition": 0}, True),
        ({"topic": "a", "partition": 1}, False),
        ({"partition": 1}, True),
        *(({name: "other"}, False) for name in ("api", "topic", "group", "transactional_id", "client", "user")),
        ({"broker": 2}, False),
    ],
)
def test_selectors(selector: dict[str, Any], matches: bool) -> None:
    parts = SeenPartition(topic="a", partition=0), SeenPartition(topic="b", partition=1)
    assert Selector(**selector).matches(seen("Produce", partitions=parts)) == matches


@pytest.mark.parametrize(
    "code",
    [
        'klamm.on("Produce", topic="invoices", nth=2).lose_response()',
        'klamm.on("EndTxn", transactional_id=\'a "b"\').error("REQUEST_TIMED_OUT", after_work=True)',
        'klamm.on("Fetch", client="it\'s", times=None, rate=0.5, seed=3).delay(0.8)',
        "klamm.on(broker=2).late(0.5)",
        'klamm.on("Fetch", topic="orders").outage(12.0)',
        'klamm.on("OffsetCommit").hold(after_work=True)',
    ],
)
def test_a_rule_is_written_as_the_code_that_makes_it(code: str) -> None:
    assert rule_of(code).as_code() == code


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ('on("Prodcue")', "there is no API 'Prodcue'; did you mean 'Produce'"),
        ('on("offset_commit")', "did you mean 'OffsetCommit'"),
        ('on("CommitOffset")', "did you mean 'OffsetCommit'"),
        ('on("xyz")', "the APIs are AddOffsetsToTxn, "),
        ('on("Produce").error("NotLeaderOrFollowerError")', "did you mean 'NOT_LEADER_OR_FOLLOWER'"),
        ('on("Produce").error("NOT_LEADER")', "did you mean 'NOT_LEADER_OR_FOLLOWER'"),
        ('on("Produce").error(7)', "there is no error 7; the errors of Produce are "),
        ('on("Heartbeat").error("MESSAGE_TOO_LARGE")', "never gives MESSAGE_TOO_LARGE for Heartbeat; .* NOT_COORDIN"),
        ('on().error("REQUEST_TIMED_OUT")', "an error needs an API"),
        ('on("Fetch", group="g")', "Fetch requests name no group"),
        ('on("EndTxn", partition=0)', "EndTxn requests name no partition"),
        ("on(nth=0)", "nth must be a whole number of at least 1"),
        ("on(times=1.5)", "times must be a whole number"),
        ("on(rate=50)", "above 0 and at most 1"),
        ("on(topic=['a'])", "topic must be a name"),
        ("on(times=2).outage(12)", "takes neither times nor rate"),
        ("on().outage(None)", "outage needs a time in seconds"),
        ("on().delay(-1)", "delay needs a time in seconds"),
        ("on().throttle('1s')", "throttle needs a time in seconds"),
    ],
)
def test_mistakes_are_refused(code: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        rule_of(f"klamm.{code}")
