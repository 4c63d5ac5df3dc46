"""Replicas under random faults: no acked record is lost, and every rule holds at every step.

A failure prints its seed; `KLAMM_SEED=n pytest tests/simulator/tests` runs only that seed, `KLAMM_SEEDS=n` runs more.
"""

import os

import pytest
from simulator.worlds.replica_run import play

ONE_SEED = os.environ.get("KLAMM_SEED")
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "60"))) if ONE_SEED is None else [int(ONE_SEED)]


@pytest.mark.job("long", keep=2)
@pytest.mark.rules("1", "2", "3", "4", "5", "6", "7", "8", "9", "12", "13", "17")
@pytest.mark.parametrize("seed", SEEDS)
def test_replicated_records_survive_random_faults(seed: int) -> None:
    play(seed)
