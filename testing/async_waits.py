"""The async forms of `wait_until` and `eventually`, for tests that have no kit at hand."""

from __future__ import annotations

from typing import TypeVar

from ..deploy.machine.waiting import WAIT_SECONDS_MAX, AssertionWait, Check, Condition, ConditionWait
from .unnoticed import must_await

T = TypeVar("T")


@must_await
async def async_wait_until(condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
    """Waits until the condition is true, like `wait_until`.

    The condition runs in the calling task, and other tasks run between its calls.
    """
    __tracebackhide__ = True
    return await ConditionWait[T](condition, timeout_s, what).run_async()


@must_await
async def async_eventually(check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
    """Waits until the check passes, like `eventually`.

    The check runs in the calling task, and other tasks run between its calls.
    """
    __tracebackhide__ = True
    return await AssertionWait[T](check, timeout_s, what).run_async()
