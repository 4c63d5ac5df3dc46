"""How long work shares the event loop: it runs in pieces, and waits for the scheduler between them."""

import asyncio
from collections.abc import Callable, Iterable

from .scheduler import running_scheduler


def next_turn() -> asyncio.Future[None]:
    """Lets other work run. Await it after a piece that fills a time slice, such as a large read."""
    return running_scheduler().tasks.next_turn()


class TimeSlice:
    """The time slice of one task. It begins when this is created; `await time_slice.pause()` after each piece."""

    __slots__ = ("_ends", "_has_records", "_scheduler")

    def __init__(self, *, has_records: bool = False) -> None:
        """Work that `has_records` to append or deliver pauses for one iteration of the event loop, and in no queue."""
        self._has_records = has_records
        self._scheduler = running_scheduler()
        self._ends = self._scheduler.now() + self._scheduler.slice_seconds()

    def is_over(self) -> bool:
        """Returns True if the work must pause. Code that cannot await goes on in a callback of `next_turn`."""
        return self._scheduler.now() >= self._ends

    async def pause(self) -> bool:
        """Lets other work run if the time slice is over, and begins a new one. Returns True if others could run."""
        if self._scheduler.now() < self._ends:
            return False
        await self.end()
        return True

    async def end(self) -> None:
        """Lets other work run now, and begins a new time slice."""
        scheduler = self._scheduler
        await (asyncio.sleep(0) if self._has_records else scheduler.tasks.next_turn())
        self._ends = scheduler.now() + scheduler.slice_seconds()


async def one_by_one[T](do: Callable[[T], None], items: Iterable[T]) -> None:
    """Calls `do` for each item, and lets other work run between them."""
    time_slice = TimeSlice()
    for item in items:
        do(item)
        await time_slice.pause()
