"""The background thread with the event loop of all blocking clients in this process.

It is a daemon thread, so it never keeps a program from ending. A forked child process does not have this thread, so
it starts one of its own (see `fork.py`).
"""

import asyncio
import logging
import os
import threading
import weakref
from collections.abc import Coroutine
from concurrent.futures import CancelledError
from typing import Any, Final

from ...proto.errors import IllegalStateError, KafkaTimeoutError
from .. import process
from .fork import inherited_client_error
from .green_threads import refuse_green_threads
from .locks import interrupt_safe
from .waiter import Waiter

logger = logging.getLogger(__name__)

INTERRUPTED: Final = (
    "a signal handler or a finalizer interrupted a client and cannot use Klamm, because the client can only "
    "continue afterwards; set a flag there, or raise SystemExit, and do the rest in the main program"
)
_AT_EXIT_TIMEOUT_S: Final = 5.0
# Reentrant, because a signal handler can interrupt its holder and need it, too.
_lock = interrupt_safe(threading.RLock())
_current: LoopThread | None = None
_lost_loops: Final[list[asyncio.AbstractEventLoop]] = []  # loops that run in the parent process


class LoopThread:
    """An event loop in a daemon thread."""

    def __init__(self) -> None:
        refuse_green_threads()
        self.loop = _new_event_loop()
        self._pid = os.getpid()
        self._locks: set[weakref.ref[threading.RLock]] = set()
        self._thread = threading.Thread(target=self._run, name="klamm-client", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        while True:
            try:
                self.loop.run_forever()
            except SystemExit, KeyboardInterrupt:  # raised by a user's callback; the other clients must continue
                logger.exception("exit_ignored_in_background_thread")

    def waits_for(self, lock: threading.RLock) -> None:
        """Registers a lock that code on the loop may wait for. A thread that holds it must not wait for the loop."""
        self._locks.add(weakref.ref(lock, self._locks.discard))

    def forget(self, lock: threading.RLock) -> None:
        """Ends `waits_for`. Each wait looks at all locks, and the garbage collector may not free this one for long."""
        self._locks.discard(weakref.ref(lock))

    def run[Result](self, coroutine: Coroutine[Any, Any, Result], timeout_s: float | None = None) -> Result:
        """Runs a coroutine on the loop and waits for it. It is cancelled after a timeout.

        :raises KafkaTimeoutError: it took too long
        :raises IllegalStateError: the call would wait forever (see `check`), or this process was forked
        """
        try:
            self.check()
        except IllegalStateError:
            coroutine.close()
            raise
        if timeout_s is None and process.is_exiting:
            timeout_s = _AT_EXIT_TIMEOUT_S
        waiter = Waiter()
        tasks: list[asyncio.Task[Result]] = []

        def start() -> None:
            tasks.append(self.loop.create_task(coroutine))
            tasks[0].add_done_callback(lambda _: waiter.wake())

        def cancel() -> None:
            if tasks:
                tasks[0].cancel()
            else:
                coroutine.close()

        try:
            self.loop.call_soon_threadsafe(start)
            if not waiter.wait(timeout_s):
                raise KafkaTimeoutError(f"no response within {timeout_s} s")
        except BaseException:
            self.loop.call_soon_threadsafe(cancel)  # Ctrl-C must not leave the coroutine running
            raise
        if tasks[0].cancelled():
            raise CancelledError
        return tasks[0].result()

    @property
    def is_current(self) -> bool:
        """True on the thread of the loop."""
        return threading.get_ident() == self._thread.ident

    @property
    def is_inherited(self) -> bool:
        """True in a forked child process, where the thread does not exist."""
        return self._pid != os.getpid()

    def check(self) -> None:
        """Checks that the calling thread may block until the loop has done its work.

        :raises IllegalStateError: this thread must not wait for the loop
        """
        if self.is_inherited:
            raise inherited_client_error()
        refuse_green_threads()
        if self.is_current:
            raise IllegalStateError(
                "a blocking call is not possible in a callback, because it would wait for itself; use the asyncio "
                "client"
            )
        self.check_locks()

    def check_locks(self) -> None:
        """Checks that waiting for the loop cannot cause a deadlock.

        :raises IllegalStateError: this thread holds a lock that the loop may wait for
        """
        for reference in self._locks.copy():
            lock = reference()
            if lock is not None and is_mine(lock):
                raise IllegalStateError(INTERRUPTED)


def is_mine(lock: threading.RLock) -> bool:
    """Returns True if this thread holds the lock."""
    return bool(lock._is_owned())  # type: ignore[attr-defined]  # threading.Condition uses the same method


def loop_thread() -> LoopThread:
    """Returns the loop thread of this process. It is started by the first call."""
    global _current
    process.note_client()
    with _lock:
        if _current is None:
            started = LoopThread()
            _current = _current or started  # a signal handler may have started one in the meantime
        return _current


def on_loop_thread() -> bool:
    """Returns True on the loop thread of this process."""
    return _current is not None and _current.is_current


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Returns the event loop that runs in this thread, or None."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def check_locks() -> None:
    """Calls `LoopThread.check_locks`, if there is a loop thread."""
    if _current is not None:
        _current.check_locks()


def check_loop(loop: object) -> None:
    """Checks that the event loop was not lost in a fork.

    :raises IllegalStateError: the loop belongs to blocking clients of the parent process
    """
    if any(lost is loop for lost in _lost_loops):
        raise inherited_client_error()


def _forget_after_fork() -> None:
    global _current, _lock
    if _current is not None:
        _lost_loops.append(_current.loop)
    _current = None
    _lock = interrupt_safe(threading.RLock())  # a thread that does not exist here may have held the old lock


process.register(process.Part.LOOP_THREAD, process.Hooks(in_child=_forget_after_fork))


def _new_event_loop() -> asyncio.AbstractEventLoop:
    try:
        import uvloop
    except ImportError, RuntimeError:  # uvloop 0.23 imports an executor, which fails once the main thread has returned
        return asyncio.new_event_loop()
    loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
    return loop
