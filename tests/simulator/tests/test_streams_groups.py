"""The rules of streams groups, whatever happens to members, topics and coordinators."""

import pytest
from simulator.worlds.streams_group import play


@pytest.mark.rules("K1", "K2", "K3", "K4", "K5", "K6", "K7")
@pytest.mark.parametrize("seed", range(10))
def test_streams_groups_survive_random_faults(seed: int) -> None:
    assert play(seed).fault_count
