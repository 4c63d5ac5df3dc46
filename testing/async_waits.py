"""The async forms of `wait_until` and `eventually`, for tests that have no kit at hand."""

from ..deploy.machine.waiting import WAIT_SECONDS_MAX, AssertionWait, Check, Condition, ConditionWait
from .unnoticed import must_await


@must_await
async def async_wait_until[T](condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
    """Waits until the condition is true, like `wait_until`.

    The condition runs in the calling task, and other tasks run between its calls.

    :param condition: a function without arguments, which may be async
    :param timeout_s: how long to wait, in seconds
    :param what: what the test is waiting for, for the message of a timeout; by default, where the function is defined
    :raises WaitTimeoutError: the result was never true; the message has the last one
    """
    __tracebackhide__ = True
    return await ConditionWait[T](condition, timeout_s, what).run_async()


@must_await
async def async_eventually[T](check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
    """Waits until the check passes, like `eventually`.

    The check runs in the calling task, and other tasks run between its calls.

    :param check: a function without arguments, which may be async
    :param timeout_s: how long to wait, in seconds
    :param what: what the test is waiting for, for the message of a timeout; by default, where the function is defined
    :raises WaitTimeoutError: the check never passed; the message has the last failed assertion
    :raises TypeError: the check returned a false value other than None, so it is a condition for `wait_until`
    """
    __tracebackhide__ = True
    return await AssertionWait[T](check, timeout_s, what).run_async()
