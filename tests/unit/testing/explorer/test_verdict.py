"""Each excuse of the explorer, beside a loss that looks like it and must still fail."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing.bad_record import BadRecord
from klamm.testing.explorer.pytest_runner import _failure_of
from klamm.testing.explorer.trial import REFUSAL, Failure, FailureKind, Run
from klamm.testing.explorer.verdict import Norm, compare, judged

REFUSED = FaultRule(Selector(api="Produce"), Action(kind="error", error=REFUSAL))
BAD = BadRecord("orders")


def request(api: str, *partitions: SeenPartition, **fields: Any) -> SeenRequest:
    given = {"client": "shop", "partitions": partitions, **fields}
    return SeenRequest(began=0, answered=0, broker=1, connection=1, api=api, version=1, **given)


def work(committed: int | None, written: int, topic: str = "invoices") -> tuple[SeenRequest, ...]:
    reading = (request("Fetch"), request("OffsetCommit", SeenPartition(topic="orders", offset=committed)))
    return (request("Produce", SeenPartition(topic=topic, records=written)), *(() if committed is None else reading))


def counts(cause: Any, kind: FailureKind, requests: Any, crash: Any = None, *, normal: Any = work(3, 3)) -> bool:  # noqa: B008
    run = Run(failure=Failure(kind, "failed"), fired=(cause,), requests=requests, crash=crash)
    return judged(run, Norm.of([Run(requests=normal)])).has_failed


@pytest.mark.parametrize(
    ("kind", "crash"), [("crash", "down"), ("timeout", "down"), ("lost", "down"), ("crash", None), ("skip", None)]
)
def test_a_program_may_stop_at_a_refusal_unless_it_has_committed_past_it(kind: FailureKind, crash: str | None) -> None:
    assert not counts(REFUSED, kind, work(1, 1), crash)
    assert counts(REFUSED, kind, work(2, 1), crash)


@pytest.mark.parametrize("kind", ["lost", "assertion", "timeout", "crash", "test_error", "unknown"])
def test_a_consumer_that_was_restarted_has_no_excuse(kind: FailureKind) -> None:
    assert counts(REFUSED, kind, work(3, 3), "restarted")


def test_a_restarted_program_that_only_writes_may_repeat_records_but_not_leave_one_out() -> None:
    assert not counts(REFUSED, "doubled", work(None, 4), "restarted", normal=work(None, 3))
    assert counts(REFUSED, "lost", work(None, 3), "restarted", normal=work(None, 3))
    assert counts(REFUSED, "unknown", work(None, 2), "restarted", normal=work(None, 3))


def test_a_test_may_get_the_refusal_itself_but_not_miss_a_result() -> None:
    assert not counts(REFUSED, "client_error", work(None, 1), normal=work(None, 3))
    assert counts(REFUSED, "test_error", work(None, 2), normal=work(None, 3))


def test_records_with_several_results_show_a_loss_only_when_all_are_committed() -> None:
    assert not counts(REFUSED, "crash", work(2, 2), "down", normal=work(3, 6))
    assert counts(REFUSED, "crash", work(3, 5), "down", normal=work(3, 6))


def test_a_test_that_does_not_wait_for_the_last_commit_gives_no_false_alarm() -> None:
    fetch = request("Fetch", SeenPartition(topic="orders", offset=0, records=6))
    assert not counts(REFUSED, "crash", work(3, 3), "down", normal=(fetch, *work(2, 6)))


def test_writes_of_an_aborted_transaction_hide_no_loss() -> None:
    aborted = (
        replace(work(None, 1)[0], transactional_id="t"),
        request("EndTxn", transactional_id="t", committed=False),
    )
    assert counts(REFUSED, "crash", (*work(2, 1), *aborted), "down")


def test_a_loss_shows_in_a_topic_with_a_random_name() -> None:
    run = Run(failure=Failure("crash", "failed"), fired=(REFUSED,), requests=work(2, 1, "c"))
    assert judged(run, Norm.of([Run(requests=work(3, 3, name)) for name in "ab"])).has_failed


@pytest.mark.parametrize("kind", ["assertion", "test_error", "client_error"])
def test_a_bad_record_excuses_a_failure_only_if_it_was_passed_on(kind: FailureKind) -> None:
    assert not counts(BAD, kind, work(4, 4))
    assert counts(BAD, kind, work(4, 3))


@pytest.mark.parametrize("kind", ["lost", "doubled", "timeout", "crash"])
def test_a_bad_record_that_was_passed_on_does_not_excuse_everything(kind: FailureKind) -> None:
    assert counts(BAD, kind, work(4, 4))


def test_a_surplus_hides_neither_a_loss_in_a_topic_nor_a_later_failure() -> None:
    assert not counts(BAD, "surplus", work(4, 3))
    assert counts(BAD, "surplus", work(4, 2))
    run = Run(failure=Failure("surplus", ""), later_failures=(Failure("lost", "a mail"),), fired=(BAD,))
    assert judged(run, Norm.of([Run()])).failure == Failure("lost", "a mail")


@pytest.mark.parametrize(
    ("actual", "expected", "kind"),
    [
        ([], [1, 2, 3], "lost"),
        ([1, 1, 3], [1, 2, 3], "lost"),
        ([1, 1, 2], [1, 2], "doubled"),
        ([None, 1, 2], [1, 2], "surplus"),
        ([(1, None)], [(1, None), (2, None)], "lost"),
        ({"a": 1, "MALFORMED": 1}, {"a": 1}, "surplus"),
        ([None, 2], [1, 2], "assertion"),
        ([0, 1, 2], [1, 2], "assertion"),
        (4, 3, "surplus"),
        (2, 3, "assertion"),
    ],
)
def test_the_sides_of_a_plain_assertion_show_what_is_wrong(actual: object, expected: object, kind: str) -> None:
    assert compare(actual, expected) == kind


def test_a_count_on_the_right_that_is_one_short_is_no_surplus() -> None:
    with pytest.raises(AssertionError) as raised:
        assert 3 == len([1, 2])  # noqa: SIM300
    assert _failure_of(raised.value, "test", (3, 2)).kind == "assertion"
