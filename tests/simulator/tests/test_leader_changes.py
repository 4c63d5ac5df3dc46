"""One partition through many leader changes, in short random histories (`worlds/one_partition.py`)."""

import pytest
from simulator.worlds.one_partition import draw, play, shortest

HISTORIES = 50


@pytest.mark.rules("2", "3", "4")
@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("first", range(0, 600, HISTORIES))
def test_replicas_agree_whoever_leads_and_whatever_was_deleted(first: int) -> None:
    for seed in range(first, first + HISTORIES):
        min_isr, steps = draw(seed)
        if play(min_isr, steps) is not None:
            pytest.fail(f"seed {seed}, min.insync.replicas={min_isr}:\n{shortest(min_isr, steps)}")
