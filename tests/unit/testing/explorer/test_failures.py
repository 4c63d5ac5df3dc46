"""What the explorer makes of the error that has ended a test."""

from __future__ import annotations

import pytest
from klamm.deploy.machine.waiting import eventually
from klamm.testing import WaitTimeoutError
from klamm.testing.bad_record import BadRecord
from klamm.testing.delivery_checks import Item, Side, check_counts
from klamm.testing.explorer.pytest_runner import _failure_of
from klamm.testing.explorer.report import headline
from klamm.testing.explorer.trial import Run, excuse_for


@pytest.mark.parametrize(("results", "is_excused"), [(["bad", 1, 2], True), (["bad", 1], False), ([1], False)])
def test_a_check_that_waits_in_vain_for_a_bad_record_to_go_shows_no_stuck_program(
    results: list[object], is_excused: bool
) -> None:
    orders, invoices = Side("orders", [Item(1), Item(2)]), Side("invoices", [Item(each) for each in results])
    with pytest.raises(WaitTimeoutError) as raised:
        eventually(lambda: check_counts(orders, invoices, may_repeat=True), timeout_s=0)
    run = Run(failure=_failure_of(raised.value, "test"), fired=(BadRecord("orders", "malformed"),))
    assert (excuse_for(run) is not None) == is_excused
    assert " has no " in headline(run)
