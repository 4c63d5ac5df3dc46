"""The metrics of the limits on what clients can make a server hold."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ....transport.budget import ACTIONS, Budget
from .metrics import Family, Sample, counter, gauge, label


def budget_families(budgets: Sequence[Budget[Any]]) -> Iterator[Family]:
    """Users are not among the labels, because clients could invent any number of them. The log names them."""
    named = [(each, label("buffer", each.name)) for each in budgets]
    used = (Sample(each.total, name) for each, name in named)
    yield gauge("klamm_client_buffer_used", "What clients hold of a buffer, in bytes or as a number.", *used)
    limits = (Sample(each.limit, name) for each, name in named)
    yield gauge("klamm_client_buffer_limit", "The limit of a buffer for all clients together.", *limits)
    actions = (Sample(each.actions[act], f"{name},{label('action', act)}") for each, name in named for act in ACTIONS)
    yield counter("klamm_client_limit_actions_total", "How often clients were paused, refused or closed.", *actions)
