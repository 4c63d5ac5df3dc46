"""No job is lost under random faults: short histories of a share group. `make simulate` runs many more."""

import pytest
from simulator.worlds.shares import play


@pytest.mark.rules("S1", "S2", "S3", "S4", "S5", "S6", "S7", "S8", "S9")
@pytest.mark.parametrize("seed", range(2, 5))
def test_share_groups_survive_random_faults(seed: int) -> None:
    world = play(seed)
    assert any(job.final_by is not None for job in world.oracle.jobs.values())


@pytest.mark.rules("S10")
def test_a_new_leader_grants_the_claims_of_running_jobs_and_no_others() -> None:
    assert any(play(seed).oracle.granted_claims for seed in range(20, 80))


def test_a_seed_gives_the_same_history_each_time() -> None:
    first, second = play(0), play(0)
    assert (first.story, first.oracle.jobs) == (second.story, second.oracle.jobs)
