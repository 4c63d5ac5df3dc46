"""Threads for many short calls, such as syncs. A `ThreadPoolExecutor` makes each of those cost two thirds more."""

import weakref
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread

type Work = Callable[[], object]


class ThreadGroup:
    """Starts up to `size` threads when they are needed. They end when nothing refers to the group any more."""

    def __init__(self, name: str, size: int) -> None:
        self._name = name
        self._size = size
        self._count = 0
        self._queue: SimpleQueue[Work | None] = SimpleQueue()
        self._idle: list[None] = []  # one for each thread that has finished its work, and has not been given more
        weakref.finalize(self, self._queue.put, None)

    def run(self, work: Work) -> None:
        """Has a thread call `work`, which must not raise. Only one thread may call this."""
        if self._idle:
            self._idle.pop()
        elif self._count < self._size:
            self._start_thread()
        self._queue.put(work)

    def _start_thread(self) -> None:
        try:
            Thread(target=_serve, args=(self._queue, self._idle), name=self._name, daemon=True).start()
        except RuntimeError:  # a container's limit of threads is reached
            if not self._count:
                raise
            self._size = self._count
        else:
            self._count += 1


def _serve(queue: SimpleQueue[Work | None], idle: list[None]) -> None:
    while (work := queue.get()) is not None:
        work()
        del work  # an idle thread must keep nothing alive
        idle.append(None)
    queue.put(None)  # for the next thread
