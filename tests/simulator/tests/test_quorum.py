"""Raft's rules under random faults, over many seeds. A failure names its seed; `KLAMM_SEED=n` runs only that seed."""

import pytest
from simulator.worlds.quorum import SEEDS_A_TEST, QuorumWorld, play, seeds

SEEDS = 300


@pytest.mark.job("long", keep=2)
@pytest.mark.parametrize("block", range(SEEDS // SEEDS_A_TEST))
def test_random_faults(block: int) -> None:
    for seed in seeds(block):
        try:
            play(seed)
        except BaseException as error:
            error.add_note(f"seed {seed}: run KLAMM_SEED={seed} pytest {__file__}")
            raise


@pytest.mark.rules("31")
@pytest.mark.parametrize("nodes", [2, 3, 5])
def test_a_hand_over_under_load_succeeds_at_the_first_try(nodes: int) -> None:
    for seed in range(20):
        network = QuorumWorld(seed, nodes=nodes)
        network.settle()
        network.check_hand_over()


def test_the_same_seed_gives_the_same_run() -> None:
    first, second = play(3), play(3)
    assert (first.messages, first.clock.now_ms, first.acked) == (second.messages, second.clock.now_ms, second.acked)
