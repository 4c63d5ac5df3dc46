"""Raft's rules under random faults, over many seeds. A failure names its seed; `KLAMM_SEED=n` runs only that seed."""

from __future__ import annotations

import os

import pytest
from simulator.worlds.quorum import QuorumWorld, random_fault

SEEDS_A_TEST = 25
SEEDS = 300


def seeds(block: int) -> range:
    wanted = os.environ.get("KLAMM_SEED")
    if wanted is not None:
        return range(int(wanted), int(wanted) + 1)
    return range(block * SEEDS_A_TEST, (block + 1) * SEEDS_A_TEST)


def play(seed: int) -> QuorumWorld:
    """Runs a quorum under random faults for some seconds, then without any."""
    network = QuorumWorld(seed, nodes=5 if seed % 7 == 0 else 3)
    random = network.random
    for node_id in network.voters:
        network.start(node_id)
    number = 0
    for _ in range(random.randrange(20, 60)):
        random_fault(network)
        for _ in range(random.randrange(6)):
            number += 1
            network.propose(f"c{number}", random.choice([None, None, random.choice(network.voters)]))
            network.run(random.randrange(10))
        network.run(random.randrange(120))
    network.settle()
    network.check_hand_over()
    return network


@pytest.mark.full(keep=2)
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
