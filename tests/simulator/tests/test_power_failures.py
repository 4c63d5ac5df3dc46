"""Whole clusters in which all machines lose power."""

from dataclasses import replace

import pytest
from simulator.run import run_plan
from simulator.schedule import draw_mixed
from simulator.worlds.cluster import ALL_TOPICS
from simulator.worlds.power_failure import play


@pytest.mark.rules("3", "37", "47")
@pytest.mark.job("long", keep=2)
@pytest.mark.parametrize("seed", range(30))
def test_nothing_that_was_acknowledged_is_lost(seed: int) -> None:
    play(seed)


@pytest.mark.rules("47")
@pytest.mark.job("long", keep=2)
@pytest.mark.parametrize("seed", range(30))
def test_without_syncs_nothing_is_given_out_twice(seed: int) -> None:
    play(seed, syncs=False)


@pytest.mark.rules("37")
@pytest.mark.job("long", keep=2)
@pytest.mark.parametrize("seed", range(12))
def test_a_cluster_goes_on_without_a_dead_machine_and_keeps_its_records(seed: int) -> None:
    outcome = run_plan(replace(draw_mixed(seed, ("blackout",)), unsynced=(None, ALL_TOPICS, None, "t")[seed % 4]))
    assert outcome.error is None, outcome.transcript
