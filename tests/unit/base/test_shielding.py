"""Work goes on when the one who waits for it is cancelled."""

import asyncio
import gc
from typing import Any

import pytest
from klamm.base.shielding import shielded

pytestmark = pytest.mark.job("slow")


@pytest.mark.parametrize("another_waits", [False, True])
def test_work_that_fails_after_its_caller_was_cancelled_is_not_logged(another_waits: bool) -> None:
    logged: list[dict[str, Any]] = []

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: logged.append(context))
        work: asyncio.Future[None] = loop.create_future()
        callers = [asyncio.create_task(shielded(work)) for _ in range(1 + another_waits)]
        await asyncio.sleep(0)
        callers[0].cancel()
        await asyncio.wait(callers[:1])
        assert not work.done()
        work.set_exception(ConnectionError())
        await asyncio.sleep(0)
        if another_waits:
            with pytest.raises(ConnectionError):
                await callers[1]

    asyncio.run(main())
    gc.collect()
    assert not logged


async def test_the_caller_gets_the_result() -> None:
    work = asyncio.create_task(asyncio.sleep(0, "done"))
    assert await shielded(work) == "done"
    assert await shielded(work) == "done"
