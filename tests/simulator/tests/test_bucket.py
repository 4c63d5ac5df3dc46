"""A cluster with a bucket keeps its rules under random faults. `make simulate` runs many more histories."""

import pytest
from simulator.worlds.bucket import play


@pytest.mark.rules("B1", "B2", "B3", "B4", "B5", "B6", "B7", "B8", "B9", "B10", "B11", "B12", "B15")
@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", range(10))
def test_records_in_the_bucket_survive_random_faults(seed: int) -> None:
    assert play(seed).oracle.seen["commits"]
