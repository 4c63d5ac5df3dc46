"""One seed of each simulated world. tests/simulator/tests/ runs the same checks with many seeds."""

from collections.abc import Callable

import pytest
from simulator import kafka_run
from simulator.run import run_plan
from simulator.schedule import draw
from simulator.worlds import (
    changing_quorum,
    classic_group,
    consumer_group,
    copies,
    delays,
    one_partition,
    quorum,
    replica_run,
    sdk_programs,
    shares,
    streams_group,
    transactional_run,
    transactions,
)

SEED = 1
WORLDS: dict[str, Callable[[int], object]] = {
    "changing_quorum": changing_quorum.play,
    "classic_group": classic_group.play,
    "cluster_with_kafka_clients": kafka_run.play,
    "consumer_group": consumer_group.play,
    "copies": copies.play,
    "quorum": quorum.play,
    "replicas": replica_run.play,
    "sdk_programs": sdk_programs.play,
    "transactional_replicas": transactional_run.play,
}


@pytest.mark.parametrize("world", WORLDS)
def test_every_rule_holds_under_random_faults(world: str) -> None:
    WORLDS[world](SEED)


def test_a_cluster_acknowledges_records_under_random_faults() -> None:
    outcome = run_plan(draw(SEED))
    assert outcome.error is None, outcome.transcript
    assert outcome.acked


def test_delayed_records_arrive_under_random_faults() -> None:
    world = delays.play(SEED)
    assert world.delays.acknowledged
    assert world.retries.copies_delivered


def test_jobs_are_finished_under_random_faults() -> None:
    world = shares.play(SEED)
    assert any(job.final_by is not None for job in world.oracle.jobs.values())


def test_transactions_are_confirmed_under_random_faults() -> None:
    world = transactions.play(SEED)
    assert any(transaction.confirmed for transaction in world.ledger.transactions)


def test_a_streams_group_survives_random_faults() -> None:
    assert streams_group.play(SEED).fault_count


def test_the_replicas_of_one_partition_agree_whoever_leads() -> None:
    """These histories are so short that many of them run."""
    for seed in range(SEED, SEED + 50):
        min_isr, steps = one_partition.draw(seed)
        assert one_partition.play(min_isr, steps) is None, f"seed {seed}"
