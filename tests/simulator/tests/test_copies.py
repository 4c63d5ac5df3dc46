"""A copy equals its source under random faults. `make simulate` runs many more histories."""

import pytest
from simulator.worlds.copies import play


@pytest.mark.rules("48")
@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", range(2, 10))
def test_a_copy_equals_its_source_whoever_leads(seed: int) -> None:
    play(seed)
