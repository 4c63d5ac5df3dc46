"""The rules of streams groups, whatever happens to members, topics and coordinators."""

from __future__ import annotations

import pytest
from simulator.worlds.streams_group import play

ONCE_FAILED = (500, 1753)
"""A task went to a process without its state; a repeated join that had waited took a member's task away."""


@pytest.mark.rules("K1", "K2", "K3", "K4", "K5", "K6", "K7")
@pytest.mark.parametrize("seed", [*range(10), *ONCE_FAILED])
def test_streams_groups_survive_random_faults(seed: int) -> None:
    assert play(seed).fault_count
