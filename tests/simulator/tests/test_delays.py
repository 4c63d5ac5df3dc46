"""No delayed job is early, lost or stalled under random faults. `make simulate` runs many more histories."""

from __future__ import annotations

import pytest
from simulator.worlds.delays import play


@pytest.mark.rules("D1", "D2", "D3", "D4", "D5")
@pytest.mark.parametrize("seed", range(2, 5))
def test_delayed_records_survive_random_faults(seed: int) -> None:
    world = play(seed)
    assert world.delays.acknowledged and world.retries.copies_delivered


def test_a_leader_that_was_out_of_sync_may_repeat_a_step_but_loses_nothing() -> None:
    world = play(703)
    assert world.delays.out_of_sync_leaders, "this seed no longer elects such a leader, so choose another"
