"""A lagging standby can be promoted at any moment. `make simulate` runs many more histories."""

from __future__ import annotations

import pytest
from simulator.worlds.standby import play


@pytest.mark.rules("50")
@pytest.mark.parametrize("seed", range(20))
def test_a_standby_never_has_done_without_the_result(seed: int) -> None:
    play(seed)


def test_a_transaction_that_begins_during_a_cut_does_not_hold_the_groups() -> None:
    play(229)
