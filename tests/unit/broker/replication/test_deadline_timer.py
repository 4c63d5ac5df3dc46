"""Many deadlines that come at once must not hold up the event loop."""

import asyncio
from itertools import pairwise

from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.broker.replication.deadline_timer import EXPIRED_AT_ONCE_MAX, DeadlineTimer
from klamm.broker.replication.purgatory import Waiting


def test_other_tasks_run_between_many_deadlines_that_come_at_once() -> None:
    async def main(loop: VirtualLoop) -> None:
        waiting = [Waiting() for _ in range(10 * EXPIRED_AT_ONCE_MAX + 1)]
        gone = waiting[-2]
        expired: list[Waiting] = []
        seen = [0]
        others: list[asyncio.Task[None]] = []

        async def look() -> None:
            while seen[-1] < len(waiting) - 1:
                seen.append(len(expired))
                timer.discard(gone)  # it no longer waits, though its time is up
                await asyncio.sleep(0)

        def expire(each: Waiting) -> None:
            expired.append(each)
            if not others:
                others.append(loop.create_task(look()))

        timer: DeadlineTimer[Waiting] = DeadlineTimer(VirtualClock(loop), expire)
        for each in waiting:
            timer.add(each, 100)
        await asyncio.sleep(1)
        await others[0]
        assert max(after - before for before, after in pairwise(seen)) <= EXPIRED_AT_ONCE_MAX
        assert expired == [each for each in waiting if each is not gone]

    run_virtual(main)
