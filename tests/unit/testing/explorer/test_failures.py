"""What the explorer makes of the error that has ended a test."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest
from klamm.deploy.machine.waiting import eventually
from klamm.testing import WaitTimeoutError
from klamm.testing.bad_record import BadRecord
from klamm.testing.delivery_checks import Item, Side, check_counts
from klamm.testing.explorer.pytest_runner import _failure_of
from klamm.testing.explorer.report import headline
from klamm.testing.explorer.trial import Run
from klamm.testing.explorer.verdict import Norm, judged
from klamm.testing.options import parse_settings


@pytest.mark.parametrize(
    ("results", "is_excused"), [(["bad", 1, 2], True), (["bad", 1], False), (["bad", 1, 1], False), ([1], False)]
)
def test_a_check_that_waits_in_vain_for_a_bad_record_to_go_shows_no_stuck_program(
    results: list[object], is_excused: bool
) -> None:
    orders, invoices = Side("orders", [Item(1), Item(2)]), Side("invoices", [Item(each) for each in results])
    with pytest.raises(WaitTimeoutError) as raised:
        eventually(lambda: check_counts(orders, invoices, may_repeat=True), timeout_s=0)
    run = Run(failure=_failure_of(raised.value, "test"), fired=(BadRecord("orders", "malformed"),))
    assert judged(run, Norm.of([Run()])).has_failed != is_excused
    assert " has no " in headline(run)


def service() -> None:
    raise ValueError("cannot handle this record")


@pytest.mark.parametrize(("call", "kind"), [(partial(parse_settings, ["wrong"]), "test_error"), (service, "crash")])
def test_an_error_in_a_call_of_the_kit_is_not_a_crash_of_the_program(call: Callable[[], object], kind: str) -> None:
    with pytest.raises(ValueError) as raised:
        call()
    assert _failure_of(raised.value, "test_an_error_in_a_call_of_the_kit_is_not_a_crash_of_the_program").kind == kind
