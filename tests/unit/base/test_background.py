"""The error of a background task is logged and reported, and then the task starts again, ends, or stops its node."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import pairwise

import pytest
from harness.virtual_loop import VirtualLoop
from klamm.base.background import RESTART_PAUSE_MS_MAX, keep_running, run_together, start_task, watch_failures
from klamm.base.invariant import InvariantError
from klamm.node.process.failed_tasks import SHOWN_S, FailedTasks
from klamm.transport.cancellation import end_tasks

PAUSE_S_MAX = RESTART_PAUSE_MS_MAX / 1000


def reported_during(main: Callable[[], Awaitable[None]]) -> list[str]:
    """Runs `main` in virtual time, and returns the name of the task of each failure that was reported."""
    names: list[str] = []
    loop = VirtualLoop()
    try:
        with watch_failures(loop, lambda name, _: names.append(name)):
            loop.run_until_complete(main())
    finally:
        loop.close()
    return names


async def fail(error: Exception) -> None:
    raise error


def test_an_error_is_logged_with_its_traceback_reported_and_passed_on(caplog: pytest.LogCaptureFixture) -> None:
    error = ZeroDivisionError()
    passed_on: list[Exception] = []

    async def main() -> None:
        task = start_task(fail(error), name="repair", subject="orders-0", on_failure=passed_on.append)
        assert task.get_name() == "repair-orders-0"
        await asyncio.wait([task])

    assert reported_during(main) == ["repair"]  # not everybody who sees the status may know the topic
    assert passed_on == [error]
    (record,) = caplog.records
    assert record.exc_info is not None and record.exc_info[1] is error
    assert "repair-orders-0" in record.getMessage()


def test_a_task_that_returns_or_is_cancelled_has_not_failed() -> None:
    async def main() -> None:
        await keep_running(lambda: asyncio.sleep(1), name="returns")
        tasks = [keep_running(asyncio.Event().wait, name="waits"), start_task(asyncio.sleep(9), name="sleeps")]
        await asyncio.sleep(1)
        await end_tasks(*tasks)

    assert reported_during(main) == []


def test_the_pauses_grow_up_to_a_limit_and_are_short_again_after_a_long_run() -> None:
    starts_s: list[float] = []

    async def work() -> None:
        starts_s.append(asyncio.get_running_loop().time())
        if len(starts_s) == 15:
            await asyncio.sleep(2 * PAUSE_S_MAX)
        if len(starts_s) < 16:
            raise InvariantError("without `on_fatal`, this is an error like any other")

    async def main() -> None:
        await keep_running(work, name="scrub")

    assert reported_during(main) == ["scrub"] * 15
    *pauses_s, last_s = (round(later - earlier, 3) for earlier, later in pairwise(starts_s))
    assert pauses_s == sorted(pauses_s) and pauses_s[0] < pauses_s[-2] == pauses_s[-1] == PAUSE_S_MAX
    assert last_s == pytest.approx(2 * PAUSE_S_MAX + pauses_s[0])


def test_only_a_broken_invariant_stops_the_node_of_a_task_that_can_start_again() -> None:
    broken = InvariantError()
    errors = iter([KeyError(), broken])
    fatal: list[Exception] = []

    async def main() -> None:
        await asyncio.wait([keep_running(lambda: fail(next(errors)), name="tick", on_fatal=fatal.append)])

    assert reported_during(main) == ["tick"]
    assert fatal == [broken]


def test_a_failure_is_shown_until_the_task_has_not_failed_for_a_while() -> None:
    shown: list[Sequence[str]] = []

    async def main() -> None:
        failed = FailedTasks(shown.append)
        failed.note("tick", KeyError())
        failed.note("scrub", KeyError())
        await asyncio.sleep(PAUSE_S_MAX)
        failed.note("tick", KeyError())
        await asyncio.sleep(SHOWN_S - 1)
        assert shown == [["tick"], ["scrub", "tick"], ["tick"]]
        await asyncio.sleep(2)
        assert shown[3:] == [[]]

    reported_during(main)


def test_work_starts_again_after_a_task_of_its_group_has_failed() -> None:
    errors = [KeyError(), KeyError()]

    async def work() -> None:
        async with asyncio.TaskGroup() as tasks:
            if errors:
                tasks.create_task(fail(errors.pop()))

    async def main() -> None:
        await keep_running(work, name="sample")

    assert reported_during(main) == ["sample", "sample"]


def test_work_starts_again_if_only_the_call_that_it_waits_for_was_cancelled() -> None:
    async def main() -> None:
        call: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        attempts: list[Callable[[], Awaitable[None]]] = [lambda: call, lambda: asyncio.sleep(0)]
        task = keep_running(lambda: attempts.pop(0)(), name="watch")
        await asyncio.sleep(1)
        call.cancel()  # as gRPC does when a channel is closed
        await asyncio.wait([task])
        assert not task.cancelled()

    assert reported_during(main) == ["watch"]


def test_work_does_not_start_again_if_an_error_takes_the_place_of_its_cancellation() -> None:
    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            raise ConnectionError

    async def main() -> None:
        task = keep_running(work, name="watch")
        await asyncio.sleep(1)
        task.cancel()
        await asyncio.sleep(1)
        assert task.done()

    assert reported_during(main) == ["watch"]


async def test_work_that_runs_together_returns_its_results_in_order():
    async def late():
        await asyncio.sleep(0)
        return "late"

    assert await run_together(late(), asyncio.sleep(0, "early")) == ("late", "early")
    assert await run_together() == ()


async def test_the_first_error_is_raised_as_it_is_after_the_other_work_has_ended():
    ended = []

    async def wait():
        try:
            await asyncio.Event().wait()
        finally:
            ended.append("wait")

    async def fail(name):
        raise LookupError(name)

    with pytest.raises(LookupError, match="first") as raised:
        await run_together(wait(), fail("first"), fail("second"))
    assert ended == ["wait"]
    assert raised.value.__context__ is None
