"""The metrics of the limits on what clients can make a server hold."""

from collections.abc import Iterator, Sequence
from typing import Any

from ...base.budget import ACTIONS, Budget
from .metrics import Family, Sample, counter, gauge, label


def budget_families(budgets: Sequence[Budget[Any]]) -> Iterator[Family]:
    """Yields the metrics of the buffers for clients.

    Users are not among the labels, because clients could invent any number of them. The log names them.
    """
    named = [(budget, label("buffer", budget.name)) for budget in budgets]
    used = (Sample(budget.total, name) for budget, name in named)
    yield gauge("klamm_client_buffer_used", "What clients hold of a buffer, in bytes or as a number.", *used)
    limits = (Sample(budget.limit, name) for budget, name in named)
    yield gauge("klamm_client_buffer_limit", "The limit of a buffer for all clients together.", *limits)
    actions = (
        Sample(budget.actions[act], f"{name},{label('action', act)}") for budget, name in named for act in ACTIONS
    )
    yield counter("klamm_client_limit_actions_total", "How often clients were paused, refused or closed.", *actions)
