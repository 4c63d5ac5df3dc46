"""A lagging standby can be promoted at any moment. `make simulate` runs many more histories."""

from unittest.mock import patch

import pytest
from simulator.worlds.standby import StandbyWorld, play


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("50")
@pytest.mark.parametrize("seed", range(20))
def test_a_standby_never_has_done_without_the_result(seed: int) -> None:
    play(seed)


class TransactionDuringCut(StandbyWorld):
    """A transaction begins just after the copier has listed the open ones, and never ends."""

    def run(self) -> None:
        primary = self._primary
        primary.is_busy = False

        def list_none_and_begin_one() -> set[int]:
            primary.calm_down()
            return set()

        with patch.object(primary, "undecided_producers", list_none_and_begin_one):
            self._take()
        self._check_progress()


def test_a_transaction_that_begins_during_a_cut_does_not_hold_the_groups() -> None:
    play(0, TransactionDuringCut)
