"""Raft's rules while controllers are added, removed and replaced, under random faults, over many seeds.

A failure names its seed; `KLAMM_SEED=n` runs only that seed.
"""

import pytest
from simulator.worlds.changing_quorum import play
from simulator.worlds.quorum import SEEDS_A_TEST, seeds

SEEDS = 100


@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("block", range(SEEDS // SEEDS_A_TEST))
def test_random_faults_and_changes(block: int) -> None:
    for seed in seeds(block):
        try:
            play(seed)
        except BaseException as error:
            error.add_note(f"seed {seed}: run KLAMM_SEED={seed} pytest {__file__}")
            raise


def test_the_same_seed_gives_the_same_run() -> None:
    first, second = play(4), play(4)
    assert (first.messages, first.clock.now_ms, first.acked, first.changes) == (
        second.messages,
        second.clock.now_ms,
        second.acked,
        second.changes,
    )
