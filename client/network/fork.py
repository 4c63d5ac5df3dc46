"""Decides whether clients can work in a forked child process.

gRPC relies on threads, which a child does not inherit, so its calls there would never end. gRPC's own support for forks
does not cover grpc.aio. But it ends its threads soon after its last channel is freed, and starts new ones with the next
channel. So a fork waits for that if no client is connected. Otherwise, clients in the child raise an error.
"""

import gc
import os
import sys
import time
import weakref
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...proto.errors import IllegalStateError
from ..process import Hooks, Part, register

FORK_ADVICE: Final = (
    "create clients only after the fork, and not while a module is imported, or start the child process with "
    "multiprocessing's 'spawn'"
)
"""It holds for multiprocessing's forkserver too, which imports the main module and then forks."""
_GRPC_THREAD_NAMES: Final = ("grpc", "event_engine", "lifeguard")
_PAUSE_S: Final = 0.02
_PAUSES_MAX: Final = 100

_connected: Final[set[weakref.ref[GrpcUser]]] = set()  # unlike a WeakSet, it can be copied while threads change it
_grpc_may_run = False
_has_waited = False  # since the last connection; a pool of processes must not wait in vain for each of them
_refusal: str | None = None  # why gRPC does not work in this process


@dataclass(eq=False)
class GrpcUser:
    """A client, as far as a fork is concerned."""

    name: str
    is_closing: bool = False
    """True if the program has dropped the client, which is being closed in the background."""

    def connect(self) -> None:
        """Notes that the client is about to open a channel."""
        global _grpc_may_run, _has_waited
        _connected.add(weakref.ref(self, _connected.discard))
        _grpc_may_run = True
        _has_waited = False

    def disconnect(self) -> None:
        """Notes that the client has closed all its channels."""
        _connected.discard(weakref.ref(self))


def check_fork() -> None:
    """Checks that gRPC works in this process.

    :raises IllegalStateError: it was forked from a process in which gRPC was running
    """
    if _refusal is not None:
        raise IllegalStateError(_refusal)


def inherited_client_error() -> IllegalStateError:
    """Returns the error for a client that belongs to the parent process."""
    return IllegalStateError(f"this client was created before a fork; {_refusal or FORK_ADVICE}")


def is_grpc_running() -> bool:
    """Returns True if Klamm or another library uses gRPC, so that a fork could not. It needs `can_see_threads`."""
    _before_fork()
    return _grpc_may_run or _has_grpc_threads()


def _connected_users() -> list[GrpcUser]:
    return [user for reference in _connected.copy() if (user := reference()) is not None]


def _before_fork() -> None:
    global _grpc_may_run, _has_waited
    if not _grpc_may_run or _refusal is not None or not can_see_threads():
        return
    if not all(user.is_closing for user in _connected_users()):
        return
    if not _has_waited:
        _has_waited = True
        _wait_for_grpc_to_end()
    _grpc_may_run = _has_grpc_threads() or bool(_connected)


def _wait_for_grpc_to_end() -> None:
    for number in range(_PAUSES_MAX):
        if not _has_grpc_threads():
            return
        # Calls are parts of reference cycles, and a cancelled one becomes garbage only a moment after `close`.
        if number % 10 == 1:
            gc.collect()
        time.sleep(_PAUSE_S)


def can_see_threads() -> bool:
    """Returns True if this system shows the names of a process's threads."""
    return sys.platform == "linux" and os.path.isdir("/proc/self/task")  # psutil does not tell their names


def _has_grpc_threads() -> bool:
    for thread in Path("/proc/self/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
            if (thread / "comm").read_text(encoding="utf-8", errors="replace").startswith(_GRPC_THREAD_NAMES):
                return True
    return False


def _after_fork_in_child() -> None:
    global _refusal
    if not _grpc_may_run or _refusal is not None:
        return
    names = " and ".join(sorted({user.name for user in _connected_users()}))
    advice = f"close {names} before the fork, {FORK_ADVICE}" if names and can_see_threads() else FORK_ADVICE
    _refusal = f"gRPC does not work in this process, because it was running in the parent at the fork; {advice}"


register(Part.GRPC, Hooks(before_fork=_before_fork, in_child=_after_fork_in_child))
