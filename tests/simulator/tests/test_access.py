"""Permissions of clients that change while they write and read."""

from dataclasses import replace
from random import Random

import pytest
from simulator.run import run_plan
from simulator.schedule import AUTHORIZER, Fault, draw

CHANGES = ((200, "forbid"), (900, "permit"), (1_200, "forbid"), (1_300, "forbid"), (2_200, "permit"), (2_600, "calm"))


@pytest.mark.rules("29")
def test_permissions_that_change_under_load_count_at_once() -> None:
    """The oracle judges each write and read of several clients. At the end, nothing is lost."""
    drawn, random = draw(3), Random(3)
    plan = replace(
        drawn,
        faults=tuple(Fault(at_ms, kind, random.getrandbits(32)) for at_ms, kind in CHANGES),
        broker_settings={**drawn.broker_settings, **AUTHORIZER},
        controller_settings={**drawn.controller_settings, **AUTHORIZER},
    )
    outcome = run_plan(plan)
    assert outcome.error is None, f"{outcome.error}\n{outcome.transcript}"
    assert outcome.acked


def test_some_seeds_change_permissions_and_the_others_have_no_authorizer() -> None:
    plans = [draw(seed) for seed in range(200)]
    with_permissions = [plan for plan in plans if plan.has_permissions]
    assert 20 < len(with_permissions) < 60
    for plan in plans:
        kinds = {fault.kind for fault in plan.faults}
        assert ("forbid" in kinds and "permit" in kinds) is plan.has_permissions
