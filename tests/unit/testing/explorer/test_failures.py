"""What the explorer makes of the error that has ended a test."""

import pytest
from klamm.deploy.machine.waiting import eventually
from klamm.testing import WaitTimeoutError
from klamm.testing.delivery_checks import Item, Side, check_counts
from klamm.testing.explorer.pytest_runner import _failure_of
from klamm.testing.explorer.report import headline
from klamm.testing.explorer.trial import Run


def test_a_check_that_waits_in_vain_is_reported_in_its_own_words() -> None:
    orders, invoices = Side("orders", [Item(1), Item(2)]), Side("invoices", [Item(1)])
    with pytest.raises(WaitTimeoutError) as raised:
        eventually(lambda: check_counts(orders, invoices, may_repeat=True), timeout_s=0)
    assert headline(Run(failure=_failure_of(raised.value))) == "order 2 has no invoice"
