"""A check that fails out of the test's sight, or never runs, is a problem."""

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator
from typing import Any
from unittest.mock import Mock

import pytest
from klamm import testing
from klamm.testing import AsyncKit, async_eventually, async_wait_until
from klamm.testing.unnoticed import Watch, must_await
from klamm.testing.waiting import Twin


@pytest.fixture
def watch(monkeypatch: pytest.MonkeyPatch) -> Iterator[Watch]:
    monkeypatch.setattr(threading, "excepthook", hook := Mock())
    watch = Watch()
    watch.start()
    yield watch
    watch.stop()
    assert threading.excepthook is hook


@must_await
async def assert_delivered(*results: int) -> None:
    await asyncio.sleep(0)
    assert results == (1, 2), "order 2 is lost"


def test_no_async_call_of_the_kit_can_be_forgotten(watch: Watch) -> None:
    twins = [
        kind for name in testing.__all__ if inspect.isclass(kind := getattr(testing, name)) if Twin in kind.__mro__
    ]
    calls: list[Any] = [each for kind in twins for name, each in vars(kind).items() if not name.startswith("_")]
    calls = [each for each in calls if hasattr(each, "__wrapped__") or inspect.iscoroutinefunction(each)]
    assert AsyncKit.run in calls and AsyncKit.assert_exactly_once in calls
    for call in (*calls, async_wait_until, async_eventually):
        call(Mock())  # type: ignore[unused-coroutine]
        [problem] = watch.take_problems(with_crashes=False)
        assert "never awaited" in problem and __file__ in problem


@pytest.mark.parametrize(("steps", "message"), [(0, "did not finish"), (5, "order 2 is lost")])
def test_a_check_in_a_task_that_nobody_awaits(watch: Watch, steps: int, message: str) -> None:
    async def main() -> None:
        asyncio.create_task(assert_delivered(1))  # noqa: RUF006
        for _ in range(steps):
            await asyncio.sleep(0)

    asyncio.run(main())
    [problem] = watch.take_problems(with_crashes=False)
    assert message in problem


def test_awaited_checks_and_cancelled_waits_are_no_problem(watch: Watch) -> None:
    async def main() -> None:
        waiting = asyncio.create_task(async_wait_until(lambda: False))
        await assert_delivered(1, 2)
        with pytest.raises(AssertionError):
            await asyncio.create_task(assert_delivered(1))
        waiting.cancel()

    asyncio.run(main())
    assert watch.take_problems(with_crashes=True) == []


@pytest.mark.parametrize(
    ("error", "with_crashes", "count"),
    [
        (AssertionError, False, 1),
        (pytest.fail.Exception, False, 1),
        (KeyError, True, 1),
        (KeyError, False, 0),
        (SystemExit, True, 0),
    ],
)
def test_an_error_in_a_thread(watch: Watch, error: Callable[[], BaseException], with_crashes: bool, count: int) -> None:
    thread = threading.Thread(target=Mock(side_effect=error))
    thread.start()
    thread.join()
    assert len(watch.take_problems(with_crashes=with_crashes)) == count


async def test_pytests_own_checks_count_in_a_task(watch: Watch) -> None:
    async def check() -> None:
        pytest.fail("order 2 is lost")

    asyncio.create_task(check())  # noqa: RUF006
    await asyncio.sleep(0)
    [problem] = watch.take_problems(with_crashes=False)
    assert "order 2 is lost" in problem
