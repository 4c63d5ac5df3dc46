"""A plan depends only on its seed, and has every kind of fault."""

import itertools
from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from campaigns.chaos.campaign import CHAOS
from campaigns.faults.plan import draw_faults, draw_plan

TWO_MINUTES = 120.0
KINDS = CHAOS.faults
PLAIN_KINDS = [kind for kind in KINDS if not kind.is_security_change]


@pytest.mark.parametrize("seed", range(20))
def test_the_same_seed_gives_the_same_plan(seed: int) -> None:
    plan = draw_plan(seed, TWO_MINUTES, KINDS)
    assert plan == draw_plan(seed, TWO_MINUTES, KINDS[::-1]), "whatever the order of the kinds"
    assert plan != draw_plan(seed + 1, TWO_MINUTES, KINDS)


@pytest.mark.parametrize("seed", range(50))
def test_two_minutes_have_every_kind(seed: int) -> None:
    assert {fault.kind for fault in draw_plan(seed, TWO_MINUTES, KINDS)} == set(KINDS)


@pytest.mark.parametrize("seed", range(20))
def test_faults_are_numbered_begin_in_time_and_overlap(seed: int) -> None:
    plan = draw_plan(seed, TWO_MINUTES, KINDS)
    assert [fault.number for fault in plan] == list(range(1, len(plan) + 1))
    starts = [fault.start_s for fault in plan]
    assert starts == sorted(starts)
    starts = [fault.start_s for fault in plan if not fault.kind.is_security_change]
    assert starts[0] > 0 and starts[-1] < TWO_MINUTES
    assert any(one.start_s + one.duration_s > other.start_s for one, other in itertools.pairwise(plan))
    assert max(later - earlier for earlier, later in itertools.pairwise(starts)) >= 8, "there is a lull"


def test_only_the_given_kinds_are_planned() -> None:
    assert {fault.kind for fault in draw_plan(1, 600.0, KINDS[:3])} == set(KINDS[:3])
    assert draw_plan(1, 600.0, []) == []


def test_each_pass_has_each_kind_as_often_as_its_weight() -> None:
    weights = {kind: kind.weight for kind in KINDS}
    faults = draw_faults(Random(1), KINDS)
    for _ in range(3):
        assert Counter(fault.kind for fault in itertools.islice(faults, sum(weights.values()))) == weights


def test_each_fault_has_a_seed_of_its_own() -> None:
    plan = draw_plan(1, 600.0, KINDS)
    assert len({fault.seed for fault in plan}) == len(plan)


@pytest.mark.parametrize("seed", range(20))
def test_security_changes_do_not_alter_the_faults_of_a_seed(seed: int) -> None:
    plain, secure = draw_plan(seed, TWO_MINUTES, PLAIN_KINDS), draw_plan(seed, TWO_MINUTES, KINDS)
    faults = [replace(fault, number=0) for fault in secure if not fault.kind.is_security_change]
    assert faults == [replace(fault, number=0) for fault in plain]
