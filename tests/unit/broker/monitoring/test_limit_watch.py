"""A limit that refuses new things is reported before it does."""

from typing import Any

import pytest
from harness.fake_clock import FakeClock
from klamm.base.budget import Budget
from klamm.broker.coordination.ledger import StateBudget, account_of
from klamm.broker.monitoring.limit_watch import check_limits
from klamm.node.problems import Problems


def messages(*budgets: Budget[Any]) -> list[str]:
    problems = Problems(FakeClock(), broker_id=1)
    problems.update("limits", check_limits(budgets))
    return [problem.message for problem in problems.current()]


def add(budget: StateBudget, user: str, count: int) -> None:
    for number in range(count):
        assert budget.allows(account_of(user), 1, user)
        budget.charge((user, number), account_of(user), 1)


def test_a_coordinator_is_reported_from_80_percent_on_with_the_setting_and_the_largest_user() -> None:
    groups = StateBudget("groups", 100)
    add(groups, "User:greedy", 60)
    add(groups, "User:modest", 19)
    assert messages(groups) == []
    add(groups, "User:third", 1)
    (message,) = messages(groups)
    assert "group.coordinator.max.groups=100" in message
    assert "User:greedy" in message
    groups.release(("User:third", 0))
    assert messages(groups) == []


def test_each_limit_has_its_own_notice_also_after_a_takeover_beyond_it() -> None:
    budgets = StateBudget("groups", 10), StateBudget("transactional_ids", 10)
    for budget in budgets:
        budget.charge("loaded", account_of("User:greedy"), 1_000)
        budget.restore_reserve()
    assert len(messages(*budgets)) == 2
    assert not budgets[1].allows(account_of("User:greedy"), 1, "User:greedy")
    assert "User:greedy" in messages(*budgets)[1]


@pytest.mark.parametrize("factor", [1, 9])
def test_the_notice_comes_before_a_lone_user_is_refused(factor: int) -> None:
    budget: Budget[int] = Budget("share_sessions", 100, factor=factor)
    while not messages(budget):
        assert budget.take(budget.total, "User:greedy", 1)
    assert budget.admits("User:greedy", 1)


def test_a_full_buffer_is_no_notice() -> None:
    budget: Budget[int] = Budget("responses", 100)
    budget.set(1, "User:reader", 100)
    assert messages(budget) == []
