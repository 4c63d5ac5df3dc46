"""Each excuse of the explorer, beside a loss that looks like it and must still fail."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing import DeliveryError
from klamm.testing.bad_record import BadRecord
from klamm.testing.explorer.pytest_runner import _failure_of, _ItemRunner
from klamm.testing.explorer.trial import REFUSAL, Failure, FailureKind, Run
from klamm.testing.explorer.verdict import Norm, judged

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


def test_an_error_in_a_helper_of_the_test_is_no_sign_that_a_running_program_has_stopped() -> None:
    run = Run(failure=Failure("crash", "KeyError: 2"), fired=(REFUSED,), requests=work(None, 2), program_names=("a",))
    assert judged(run, Norm.of([Run(requests=work(None, 3))])).has_failed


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


@pytest.mark.parametrize("kind", ["test_error", "client_error"])
def test_a_bad_record_excuses_a_failure_only_if_it_was_passed_on(kind: FailureKind) -> None:
    assert not counts(BAD, kind, work(4, 4))
    assert counts(BAD, kind, work(4, 3))


@pytest.mark.parametrize("kind", ["assertion", "lost", "doubled", "timeout", "crash"])
def test_a_bad_record_that_was_passed_on_does_not_excuse_everything(kind: FailureKind) -> None:
    assert counts(BAD, kind, work(4, 4))


def test_a_surplus_hides_neither_a_loss_in_a_topic_nor_a_later_failure() -> None:
    assert not counts(BAD, "surplus", work(4, 3))
    assert counts(BAD, "surplus", work(4, 2))
    run = Run(failure=Failure("surplus", ""), later_failures=(Failure("lost", "a mail"),), fired=(BAD,))
    assert judged(run, Norm.of([Run()])).failure == Failure("lost", "a mail")


def test_a_commit_past_a_refusal_counts_even_if_runs_without_faults_end_before_their_first_commit() -> None:
    orders = SeenPartition(topic="orders", offset=0, records=3)
    normal = (request("OffsetFetch", orders), request("Fetch", orders), *work(None, 3))
    assert not counts(REFUSED, "crash", work(1, 1), "down", normal=normal)
    assert counts(REFUSED, "crash", work(2, 1), "down", normal=normal)


@pytest.fixture
def failure_of(request: pytest.FixtureRequest) -> Callable[[Callable[[], None]], Failure]:
    def call(check: Callable[[], None]) -> Failure:
        with _ItemRunner(request.node, None) as runner, pytest.raises(AssertionError) as raised:
            check()
        return _failure_of(raised.value, "test", runner._comparison)

    return call


def equal(left: object, right: object) -> None:
    assert left == right


@pytest.mark.parametrize(
    ("actual", "expected"),
    [
        ([], [1, 2, 3]),
        ([1, 1, 3], [1, 2, 3]),
        ([None, 2], [1, 2]),
        (2, 3),
        (1, 0),  # the number of missing results
        ([(1, None)], [(1, None), (2, None)]),
        ([{"id": 2, "coupon": ""}], []),  # the missing results
        ({"ada": 1}, {"ada": 1, "bob": None}),
        (["ok"], ["ok", "malformed address"]),
    ],
)
@pytest.mark.parametrize("is_swapped", [False, True])
@pytest.mark.parametrize(
    ("cause", "written", "crash"), [(BAD, 3, None), (BAD, 4, None), (REFUSED, 4, "restarted")], ids=str
)
def test_a_plain_assertion_that_shows_a_loss_counts_in_either_order(
    failure_of: Any, actual: object, expected: object, is_swapped: bool, cause: Any, written: int, crash: Any
) -> None:
    failure = failure_of(lambda: equal(expected, actual) if is_swapped else equal(actual, expected))
    run = Run(failure=failure, fired=(cause,), requests=work(None, written), crash=crash)
    assert judged(run, Norm.of([Run(requests=work(None, 3))])).has_failed


@pytest.mark.parametrize(
    ("actual", "expected", "cause", "written"),
    [
        ([None, 1, 2], [1, 2], BAD, 3),
        ([{"id": None}, {"id": 1}], [{"id": 1}], BAD, 3),
        ({"a": 1, "?{MALFORMED": 1}, {"a": 1}, BAD, 3),
        ([0, 1, 2, 3], [1, 2, 3], BAD, 4),
        (4, 3, BAD, 4),
        (5, 3, REFUSED, 5),
        ([1, 1, 2, 3], [1, 2, 3], REFUSED, 4),
    ],
)
def test_a_plain_assertion_is_excused_if_it_shows_only_what_the_fault_has_added(
    failure_of: Any, actual: object, expected: object, cause: Any, written: int
) -> None:
    failure, crash = failure_of(lambda: equal(actual, expected)), None if cause is BAD else "restarted"
    run = Run(failure=failure, fired=(cause,), requests=work(None, written), crash=crash)
    assert judged(run, Norm.of([Run(requests=work(None, 3))])).excuse


def test_an_earlier_comparison_does_not_excuse_another_assertion(failure_of: Any) -> None:
    def check(mails: tuple[int, ...] = ()) -> None:
        with pytest.raises(AssertionError):
            equal([None, 1], [1])
        assert mails

    assert failure_of(check).kind == "assertion"


def test_a_check_that_misses_a_result_shows_a_loss_whatever_else_it_finds() -> None:
    assert _failure_of(DeliveryError("", "lost", "doubled", "unexpected"), "test").kind == "lost"
