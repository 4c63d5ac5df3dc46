"""What the SDK does to the process that it runs in. No other module registers a hook for a fork or for the exit.

* At import, it sets two variables for gRPC, unless the user has set them.
* Before a fork, the parts of the SDK prepare in the order of `Part`. Afterwards they go on in the reverse order, so
  signals are held back first and let through last.
* At exit, the parts finish in the order of `Part`. Consumers come before producers, because their listeners may send.
* While a read creates many records, it pauses the garbage collector.
"""

import atexit
import gc
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from enum import Enum, auto
from functools import cache
from typing import Final, NamedTuple

# Both must be set before grpc is imported. If a broker goes down, the client reports this itself, and gRPC should not
# print it on the user's terminal.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
# gRPC's handlers for a fork do not make grpc.aio work in the child, and can crash or block a child that never uses it.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")


class Part(Enum):
    """A part of the SDK that has work at a fork or at the exit. It registers when its module is imported."""

    SIGNALS = auto()
    """The handlers of running services. A child gets the usual ones back."""
    VIEWS = auto()
    """They disconnect at exit, and raise in a child."""
    CONSUMERS = auto()
    """They commit and leave their groups at exit, and count as closed in a child."""
    SHARE_CONSUMERS = auto()
    """They send their outcomes at exit. A child leaves that to its parent."""
    PRODUCERS = auto()
    """They send their remaining records at exit. A child leaves those to its parent, and connects again."""
    GRPC = auto()
    """A fork waits for gRPC's threads to end. If they do not, the child refuses to connect."""
    RESULTS = auto()
    """A fork holds the lock of the failed records, which another thread could otherwise keep for ever in the child."""
    LOOP_THREAD = auto()
    """The event loop of the blocking clients. A child starts its own."""
    COLLECTOR = auto()
    """A child that is forked during a pause of the garbage collector switches it on again."""


class Hooks(NamedTuple):
    """What one part does."""

    before_fork: Callable[[], object] | None = None
    in_parent: Callable[[], object] | None = None
    in_child: Callable[[], object] | None = None
    at_exit: Callable[[], object] | None = None
    at_end_of_child: Callable[[], object] | None = None
    """Runs when the function of a `multiprocessing.Process` has returned, while its other threads may still work."""


_hooks: Final[dict[Part, Hooks]] = {}
_forking: Final = threading.local()  # has the hooks that have prepared for this thread's fork
_is_last_pass_due = False
is_exiting = False
"""True while the parts finish. They must then not wait long for the event loop, which a callback may have blocked."""


def register(part: Part, hooks: Hooks) -> None:
    """Sets the hooks of a part."""
    _hooks[part] = hooks


def note_client() -> None:
    """Makes sure that a new client is closed at the end, even if `atexit` alone would miss it."""
    global _is_last_pass_due
    _watch_end_of_child(os.getpid())
    if not threading.main_thread().is_alive() and not _is_last_pass_due:
        _is_last_pass_due = True
        atexit.register(bool, _LastPass())


class _LastPass:
    """Closes the clients that were created at exit.

    `atexit` does not call a function that is registered while it runs. But it frees the arguments after the last one.
    """

    def __del__(self) -> None:
        global _is_last_pass_due
        _is_last_pass_due = False
        finish()


def finish() -> None:
    """Closes the clients that the program has left open."""
    global is_exiting
    is_exiting = True
    try:
        _call_all([hooks.at_exit for hooks in _in_order()])
    finally:
        is_exiting = False


@cache  # once in each process
def _watch_end_of_child(_pid: int) -> None:
    """Makes up for `atexit`, whose earlier functions the forked children of multiprocessing skip."""
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing is not None and multiprocessing.parent_process() is not None:
        from multiprocessing.util import Finalize

        Finalize(None, _end_child, exitpriority=0)


def _end_child() -> None:
    _call_all([hooks.at_end_of_child for hooks in _in_order()])


def _before_fork() -> None:
    _forking.hooks = _in_order()
    _call_all([hooks.before_fork for hooks in _forking.hooks])


def _in_parent() -> None:
    _call_all([hooks.in_parent for hooks in reversed(_forking.hooks)])


def _in_child() -> None:
    _call_all([hooks.in_child for hooks in reversed(_forking.hooks)])


def _in_order() -> list[Hooks]:
    return [_hooks[part] for part in Part if part in _hooks]


def _call_all(functions: list[Callable[[], object] | None]) -> None:
    """Calls each function, also if an earlier one raises."""
    with ExitStack() as stack:
        for function in filter(None, reversed(functions)):
            stack.callback(function)


# --- the garbage collector --------------------------------------------------------------------------------------------

_NEW_OBJECTS_MAX: Final = 50_000
"""Two polls of 5,000 records create fewer objects than this, including their lists of headers."""
_pauses: Final[set[object]] = set()
_is_paused = False  # True if the collector was switched off here, and not by the user


def without_collector[Result](work: Callable[[], Result]) -> Result:
    """Returns the result of `work`, which creates many long-lived objects. If the collector was off, it stays off.

    The collector would run several times, look at each of them and find nothing to free. It can only be switched off
    for the whole process, so the last thread that needs the pause switches it on again.
    """
    global _is_paused
    # This does not use a lock, because Ctrl-C can strike between any two steps and would leave it locked.
    this = object()
    try:
        _pauses.add(this)
        if gc.isenabled():
            _is_paused = True
            gc.disable()
        return work()
    finally:
        try:
            _pauses.discard(this)
        finally:
            if _is_paused and not _pauses:
                _is_paused = False  # before the next line, after which another thread may start a pause
                gc.enable()


@contextmanager
def rare_collections() -> Iterator[None]:
    """For a command that reads many records: they are freed before the collector has counted enough to scan them."""
    thresholds = gc.get_threshold()
    gc.set_threshold(_NEW_OBJECTS_MAX)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def _end_pauses() -> None:
    global _is_paused
    _pauses.clear()
    if _is_paused:
        _is_paused = False
        gc.enable()


register(Part.COLLECTOR, Hooks(in_child=_end_pauses))
atexit.register(finish)
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
