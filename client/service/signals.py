"""Lets SIGTERM and Ctrl-C stop the services that run in the main thread."""

import asyncio
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from ..process import Hooks, Part, register

_stops: Final[list[Callable[[], None]]] = []  # an event loop can run several services, and one signal ends them all
_replaced_handlers: Final[dict[signal.Signals, Any]] = {}
_masks_before_fork: Final[dict[int, set[int | signal.Signals]]] = {}  # by the id of the thread that forks


@contextmanager
def stopped_by_signals(stop: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` at the first signal for which the program has no handler. A second one has its usual effect."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _stops.append(stop)
    try:
        for number in (signal.SIGINT, signal.SIGTERM):
            handler = signal.getsignal(number)
            if _is_default(handler):
                _replaced_handlers[number] = handler
                signal.signal(number, _on_signal)
        yield
    finally:
        if stop in _stops:  # a forked child has forgotten it
            _stops.remove(stop)
        if not _stops:
            _restore_handlers()


def _is_default(handler: object) -> bool:
    # `asyncio.run` replaces Python's handler for Ctrl-C with a partial of one of its runner's methods.
    owner = getattr(getattr(handler, "func", None), "__self__", None)
    return handler in (signal.SIG_DFL, signal.default_int_handler) or isinstance(owner, asyncio.Runner)


def _on_signal(*_: object) -> None:
    _restore_handlers()
    for stop in _stops:
        stop()


def _restore_handlers() -> None:
    for number, handler in list(_replaced_handlers.items()):
        if signal.getsignal(number) is _on_signal:  # the program may have set its own in the meantime
            signal.signal(number, handler)
    _replaced_handlers.clear()


def _block_signals() -> None:
    """Holds signals back during a fork. Python would drop one that reaches the child before its handler is restored."""
    if sys.platform != "win32" and _replaced_handlers:
        _masks_before_fork[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, list(_replaced_handlers))


def _unblock_signals() -> None:
    mask = _masks_before_fork.pop(threading.get_ident(), None)
    if sys.platform != "win32" and mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    """Gives signals their usual effect again, because the services run only in the parent."""
    _stops.clear()
    _restore_handlers()
    _unblock_signals()


register(Part.SIGNALS, Hooks(before_fork=_block_signals, in_parent=_unblock_signals, in_child=_after_fork_in_child))
