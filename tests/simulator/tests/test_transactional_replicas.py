"""Replicas under transactions and random faults: no transaction stays open, none is torn, and readers see the rest."""

import os

import pytest
from simulator.worlds.transactional_run import play

ONE_SEED = os.environ.get("KLAMM_SEED")
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "12"))) if ONE_SEED is None else [int(ONE_SEED)]


@pytest.mark.rules("T3", "T4", "T9", "T10", "T12", "T17", "T18")
@pytest.mark.job("long", keep=3)
@pytest.mark.parametrize("seed", SEEDS)
def test_transactions_on_replicas_survive_random_faults(seed: int) -> None:
    play(seed)
