"""A coroutine that is started eagerly behaves as it would in a task."""

import asyncio
from collections.abc import Awaitable

import pytest
from klamm.node.process.eager_start import Started, start_eagerly


def waiting_for(awaitable: Awaitable[object], events: list[str]) -> Started[object]:
    async def work() -> object:
        events.append("began")
        try:
            return await awaitable
        except asyncio.CancelledError:
            events.append("cancelled")
            raise

    rest = start_eagerly(work())
    assert isinstance(rest, Started)
    assert events == ["began"]
    return rest


def test_a_coroutine_that_does_not_wait_needs_no_event_loop() -> None:
    async def divide(divisor: int) -> int:
        return 6 // divisor

    assert start_eagerly(divide(2)) == 3
    with pytest.raises(ZeroDivisionError):
        start_eagerly(divide(0))


@pytest.mark.parametrize("is_done_early", [False, True])
async def test_the_rest_runs_in_a_task_even_if_another_task_has_awaited_the_same_future(is_done_early: bool) -> None:
    future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    rest = waiting_for(future, [])
    other = asyncio.create_task(waiting_for(future, []))
    await asyncio.sleep(0)
    if is_done_early:
        future.set_result(7)
    else:
        asyncio.get_running_loop().call_later(0, future.set_result, 7)
    assert await asyncio.gather(rest, other) == [7, 7]


async def test_the_rest_can_be_awaited_and_has_a_task_for_its_timeouts() -> None:
    async def time_out() -> None:
        await asyncio.sleep(0)
        async with asyncio.timeout(0):
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        await waiting_for(time_out(), [])


@pytest.mark.parametrize("end", ["closed", "cancelled before its task ran", "cancelled later"])
async def test_the_coroutine_and_its_future_learn_of_every_early_end(end: str) -> None:
    events: list[str] = []
    future = asyncio.get_running_loop().create_future()
    rest = waiting_for(future, events)
    if end == "closed":
        rest.close()
    else:
        task = asyncio.create_task(rest)
        if end == "cancelled later":
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()
    assert (events, future.cancelled()) == (["began", "cancelled"], True)
