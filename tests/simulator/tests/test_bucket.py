"""A cluster with a bucket keeps its rules under random faults. `make simulate` runs many more histories."""

from __future__ import annotations

import pytest
from simulator.worlds.bucket import play

FOUND_BUGS = (29, 34, 92, 1000, 1376, 2419, 2772, 5195, 5613, 6031, 6576, 7787, 111471, 257131, 344969, 349966, 933353)


@pytest.mark.full(keep=1)
@pytest.mark.parametrize("seed", [*range(10), *FOUND_BUGS])
def test_b1_b2_b3_b4_b5_b6_b7_b8_b9_b10_b11_and_b12_hold_whatever_fails(seed: int) -> None:
    assert play(seed).oracle.seen["commits"]
