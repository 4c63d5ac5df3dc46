"""`wait_until` and `eventually` pass only when their function succeeds, always end, and say what they saw."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import AsyncMock, Mock

import freezegun
import pytest
import time_machine
from klamm.base.real_time import wall_time
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.deploy.machine.polling import monotonic
from klamm.deploy.machine.waiting import eventually, wait_until
from klamm.testing import async_eventually, async_wait_until


def in_a_task(condition: Callable[[], Any], **options: Any) -> Any:
    return asyncio.run(async_wait_until(condition, **options))


def eventually_in_a_task(check: Callable[[], Any], **options: Any) -> Any:
    return asyncio.run(async_eventually(check, **options))


both = pytest.mark.parametrize("wait", [wait_until, in_a_task])
both_eventually = pytest.mark.parametrize("wait", [eventually, eventually_in_a_task])
all_waits = pytest.mark.parametrize("wait", [wait_until, in_a_task, eventually, eventually_in_a_task])


@pytest.fixture(params=["freezegun", "time_machine"])
def stop_time(request: pytest.FixtureRequest) -> Callable[[], contextlib.AbstractContextManager[Any]]:
    if request.param == "freezegun":
        return partial(freezegun.freeze_time, "2020-01-01")
    return partial(time_machine.travel, 1_577_836_800, tick=False)


@both
def test_the_first_true_result_is_returned(wait: Callable[..., Any]) -> None:
    results: Iterator[object] = iter([None, 0, [], "at last"])
    assert wait(lambda: next(results)) == "at last"


@both
def test_an_async_condition_is_awaited(wait: Callable[..., Any]) -> None:
    calls = count()

    async def third_time() -> bool:
        await asyncio.sleep(0)
        return next(calls) == 2

    assert wait(third_time) is True
    with pytest.raises(WaitTimeoutError, match=r"test_waiting.py, line \d+\nLast seen: it returned False"):
        wait(third_time, timeout_s=0)


@both
def test_a_condition_that_only_returns_none_times_out_and_points_to_eventually(wait: Callable[..., Any]) -> None:
    def only_asserts() -> None:
        assert True

    with pytest.raises(WaitTimeoutError, match=r"it returned None.*`eventually`"):
        wait(only_asserts, timeout_s=0)


@both
def test_a_failed_assertion_ends_the_wait_for_a_condition(wait: Callable[..., Any]) -> None:
    with pytest.raises(AssertionError, match="use `eventually`"):
        wait(Mock(side_effect=[AssertionError(), True]))


@both_eventually
def test_eventually_repeats_a_check_until_no_assertion_fails(wait: Callable[..., Any]) -> None:
    calls = count()

    def check() -> None:
        number = next(calls)
        assert number == 2

    assert wait(check) is None
    with pytest.raises(WaitTimeoutError, match=r"waiting for: two\nLast seen: assert 3 == 2") as raised:
        wait(check, timeout_s=0, what="two")
    assert isinstance(raised.value.__cause__, AssertionError)


@both_eventually
def test_eventually_awaits_an_async_check_and_returns_its_result(wait: Callable[..., Any]) -> None:
    assert wait(AsyncMock(side_effect=[AssertionError(), [7]])) == [7]


@both_eventually
@pytest.mark.parametrize("result", [False, [], 0])
def test_eventually_refuses_a_condition_that_is_false(wait: Callable[..., Any], result: object) -> None:
    with pytest.raises(TypeError, match="wait_until"):
        wait(lambda: result)


@all_waits
def test_other_errors_end_the_wait(wait: Callable[..., Any]) -> None:
    with pytest.raises(ZeroDivisionError):
        wait(lambda: 1 / 0)


@all_waits
def test_a_value_in_place_of_a_function_is_refused(wait: Callable[..., Any]) -> None:
    with pytest.raises(TypeError, match=r"needs a function, such as `lambda: \.\.\.`, but got True"):
        wait(1 == 1)


async def test_a_blocking_wait_in_a_task_points_to_its_twin() -> None:
    with pytest.raises(TypeError, match=r"await klamm\.aio\.wait_until"):
        wait_until(asyncio.Event().wait)
    with pytest.raises(TypeError, match=r"await klamm\.aio\.eventually"):
        eventually(asyncio.Event().wait)
    with pytest.raises(WaitTimeoutError, match="blocked the event loop"):
        wait_until(lambda: False, timeout_s=0)


async def test_other_tasks_run_while_the_twin_waits() -> None:
    await async_wait_until(asyncio.create_task(asyncio.sleep(0)).done)


def test_waits_end_while_time_is_stopped(stop_time: Callable[[], Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.deploy.machine.waiting._LAST_CHECK_SECONDS", 0.0)
    before = time.time(), time.monotonic()
    with stop_time():
        assert wall_time() >= before[0] > time.time()
        assert monotonic() >= before[1]
        for wait in (wait_until, in_a_task):
            with pytest.raises(WaitTimeoutError, match="it returned False"):
                wait(lambda: False, timeout_s=0.03)
            with pytest.raises(WaitTimeoutError, match="the function did not return"):
                wait(asyncio.Event().wait, timeout_s=0.01)
