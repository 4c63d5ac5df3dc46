"""`wait_until` passes only when its condition holds, always ends, and says what it saw."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import Mock

import pytest
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.deploy.machine.polling import monotonic
from klamm.deploy.machine.waiting import async_wait_until, wait_until
from klamm.transport.real_time import wall_time


def in_a_task(condition: Callable[[], Any], **options: Any) -> Any:
    return asyncio.run(async_wait_until(condition, **options))


both = pytest.mark.parametrize("wait", [wait_until, in_a_task])


@pytest.fixture(params=["freezegun", "time_machine"])
def stop_time(request: pytest.FixtureRequest) -> Callable[[], contextlib.AbstractContextManager[Any]]:
    module = pytest.importorskip(request.param)
    if request.param == "freezegun":
        return partial(module.freeze_time, "2020-01-01")
    return partial(module.travel, 1_577_836_800, tick=False)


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
def test_a_condition_may_assert(wait: Callable[..., Any]) -> None:
    calls = count()

    def check() -> None:
        number = next(calls)
        assert number == 2

    assert wait(check) is None
    with pytest.raises(WaitTimeoutError, match=r"waiting for: two\nLast seen: assert 3 == 2"):
        wait(check, timeout_s=0, what="two")


def asserts_in_a_block(value: object) -> None:
    with contextlib.nullcontext():
        for _ in range(2):
            assert value is None


async def asserts_later(value: object) -> None:
    await asyncio.sleep(0)
    assert value is None


def finds(value: object) -> object:
    assert value is None
    return value


def finds_by_a_branch(value: object) -> object:
    return 1 if value else None


def finds_or_gives_none(value: object) -> object:
    return value or None


def waits_without_a_result(value: object) -> None:
    return None


called = Mock()
called()


@pytest.mark.parametrize(
    ("condition", "holds"),
    [
        (partial(asserts_in_a_block, None), True),
        (partial(asserts_later, None), True),
        (called.assert_called_once, True),
        (lambda: called.assert_called_with(), True),
        (partial(finds, None), False),
        (partial(finds_by_a_branch, None), False),
        (partial(finds_or_gives_none, None), False),
        (partial(waits_without_a_result, None), True),
        (lambda: {}.get("missing"), False),
        (partial({}.get, "missing"), False),
    ],
)
def test_none_means_not_yet_unless_the_function_has_no_result(condition: Callable[[], Any], holds: bool) -> None:
    with contextlib.nullcontext() if holds else pytest.raises(WaitTimeoutError, match="it returned None"):
        wait_until(condition, timeout_s=0)


@both
def test_other_errors_end_the_wait(wait: Callable[..., Any]) -> None:
    with pytest.raises(ZeroDivisionError):
        wait(lambda: 1 / 0)


@both
def test_a_value_in_place_of_a_function_is_refused(wait: Callable[..., Any]) -> None:
    with pytest.raises(TypeError, match=r"needs a function, such as `lambda: \.\.\.`, but got True"):
        wait(1 == 1)


def test_a_blocking_wait_in_a_task_points_to_its_twin() -> None:
    async def main() -> None:
        with pytest.raises(TypeError, match=r"await klamm\.aio\.wait_until"):
            wait_until(partial(asserts_later, None))
        with pytest.raises(WaitTimeoutError, match="blocked the event loop"):
            wait_until(lambda: False, timeout_s=0)

    asyncio.run(main())


def test_other_tasks_run_while_the_twin_waits() -> None:
    async def main() -> None:
        await async_wait_until(asyncio.create_task(asyncio.sleep(0)).done)

    asyncio.run(main())


def test_waits_end_while_time_is_stopped(stop_time: Callable[[], Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.deploy.machine.waiting._LAST_CHECK_SECONDS", 0.0)
    before = time.time(), time.monotonic()
    with stop_time():
        assert wall_time() >= before[0] > time.time()
        assert monotonic() >= before[1]
        for wait in (wait_until, in_a_task):
            with pytest.raises(WaitTimeoutError, match="it returned False"):
                wait(lambda: False, timeout_s=0.03)
            with pytest.raises(WaitTimeoutError, match="the condition did not return"):
                wait(asyncio.Event().wait, timeout_s=0.01)
