"""The rule for what clients can make a server hold."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.base.budget import Budget


def fill(budget: Budget[object], user: str, amount: int = 1) -> None:
    while budget.take(object(), user, amount):
        pass


@pytest.mark.parametrize(("factor", "share"), [(1, 500), (3, 750), (9, 900)])
def test_a_lone_user_gets_a_fixed_part_of_the_limit(factor: int, share: int) -> None:
    budget = Budget[object]("test", 1000, factor=factor)
    fill(budget, "ann")
    assert budget.total == share and not budget.is_exceeded
    assert budget.admits("bob", 1000 - share) and not budget.admits("bob", 1001 - share)


def test_the_largest_holder_of_the_largest_user_is_closed_first() -> None:
    closed: list[str] = []
    budget = Budget[str]("test", 100, close=lambda holder, _: closed.append(holder))
    for holder, amount in (("ann 1", 10), ("ann 2", 25), ("ann 3", 15), ("bob 1", 30)):
        budget.set(holder, holder[:3], amount)
    budget.shed()
    assert closed == ["ann 2"] and budget.total == 55
    budget.add("ann 2", "ann", -25)  # its connection ends a moment later
    assert budget.total == 55


def test_users_who_came_first_cannot_keep_a_newcomer_out() -> None:
    budget = Budget[object]("test", 1000, close=lambda *_: None)
    for number in range(20):
        fill(budget, f"user {number}")
        assert budget.held_by(f"user {number}") > 0 and budget.total <= 1000


def test_two_busy_users_do_not_close_each_other() -> None:
    budget = Budget[object]("test", 1000, close=lambda *_: pytest.fail("closed"))
    fill(budget, "ann")
    fill(budget, "bob")
    assert budget.held_by("bob") == 250


def test_a_limit_that_acts_is_counted_and_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    budget = Budget[object]("logged", 10)
    for _ in range(3):
        fill(budget, "ann")
    assert budget.actions == {"refused": 3}
    [line] = caplog.messages
    assert "buffer=logged" in line and "'ann'" in line


@pytest.mark.job("slow")
@given(st.lists(st.tuples(st.integers(0, 9), st.sampled_from("abc"), st.integers(0, 80))))
def test_the_sums_stay_right_and_nothing_is_left(steps: list[tuple[int, str, int]]) -> None:
    budget = Budget[int]("test", 100, close=lambda *_: None)
    for holder, user, amount in steps:
        budget.set(holder, user, amount)
        budget.shed()
        assert budget.total == sum(map(budget.held_by, "abc")) == sum(map(budget.amount_of, range(10))) <= 100
    for holder in range(10):
        budget.release(holder)
    assert not (budget.total or budget._held or budget._holders or budget._user_of)
