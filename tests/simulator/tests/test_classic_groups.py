"""A classic group under random faults. A failure prints its seed; `KLAMM_SEED=n` runs only that seed."""

import os

import pytest
from simulator.worlds.classic_group import play

ONE_SEED = os.environ.get("KLAMM_SEED")
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "150"))) if ONE_SEED is None else [int(ONE_SEED)]


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("22")
@pytest.mark.parametrize("seed", SEEDS)
def test_no_partition_has_two_owners_in_one_generation_under_random_faults(seed: int) -> None:
    play(seed)
