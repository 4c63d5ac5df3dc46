"""Only a member from before a restore loses the permission to commit without a generation (rule 51)."""

import pytest
from klamm.broker.groups.group_request import NO_GENERATION
from klamm.broker.kafka.lost_membership import LostMembership

pytestmark = pytest.mark.rules("51")


def test_a_member_of_a_lost_cluster_keeps_its_generation_until_it_joins() -> None:
    membership = LostMembership()
    membership.note_refusal("g", 7, epoch_floor=1000)
    membership.note_join("other")
    assert membership.generation_of_commit("g", NO_GENERATION) == 7
    assert membership.generation_of_commit("other", NO_GENERATION) == NO_GENERATION
    membership.note_join("g")
    assert membership.generation_of_commit("g", NO_GENERATION) == NO_GENERATION


@pytest.mark.parametrize("epoch_floor", [0, 1000])
def test_a_member_that_was_only_too_slow_may_commit(epoch_floor: int) -> None:
    membership = LostMembership()
    membership.note_refusal("g", epoch_floor + 1, epoch_floor)
    assert membership.generation_of_commit("g", NO_GENERATION) == NO_GENERATION
