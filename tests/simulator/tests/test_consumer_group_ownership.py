"""Rule 22 for KIP-848 groups: a partition has one owner at a time, whatever happens to members and coordinators."""

import pytest
from simulator.worlds.consumer_group import play


@pytest.mark.rules("22")
@pytest.mark.job("long", keep=4)
@pytest.mark.parametrize("seed", range(24))
def test_no_two_members_own_a_partition_whatever_is_lost_repeated_or_crashes(seed: int) -> None:
    play(seed)
