"""Replicas under transactions and random faults: no transaction stays open, none is torn, and readers see the rest."""

from __future__ import annotations

import os

import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from simulator.worlds.transactional_run import TransactionRun

ONE_SEED = os.environ.get("KLAMM_SEED")
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "12"))) if ONE_SEED is None else [int(ONE_SEED)]


@pytest.mark.rules("T3", "T4", "T9", "T10", "T12", "T17", "T18")
@pytest.mark.full(keep=3)
@pytest.mark.parametrize("seed", SEEDS)
def test_transactions_on_replicas_survive_random_faults(seed: int) -> None:
    runs: list[TransactionRun] = []

    async def main(loop: VirtualLoop) -> None:
        runs.append(TransactionRun(loop, seed))
        try:
            await runs[0].run()
        except BaseException:
            print(f"KLAMM_SEED={seed}")
            print(runs[0].cluster.describe())
            raise

    run_virtual(main)
    print(f"seed {seed}: acks {runs[0].acks} transactions with records {runs[0].oracles.ended}")
