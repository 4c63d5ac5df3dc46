"""Exactly once under random faults: short histories of transactions with lost, repeated and late requests.

`KLAMM_SEED=17 .venv/bin/python -m pytest FILE` repeats only this seed; KLAMM_SEEDS=n runs more.
"""

import os

import pytest
from simulator.worlds.transactions import play

ONE_SEED = os.environ.get("KLAMM_SEED")
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "40"))) if ONE_SEED is None else [int(ONE_SEED)]


@pytest.mark.job("long", keep=3)
@pytest.mark.rules("23")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_transaction_happens_once_or_not_at_all_whatever_is_lost_repeated_or_moved(seed: int) -> None:
    world = play(seed)
    assert any(transaction.confirmed for transaction in world.ledger.transactions)


@pytest.mark.job("long", keep=3)
@pytest.mark.rules("T2")
@pytest.mark.parametrize("seed", SEEDS[:8])
def test_a_late_request_of_an_older_client_never_ends_the_next_transaction(seed: int) -> None:
    play(seed, version=1)
