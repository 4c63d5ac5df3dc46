"""Limits the memory of a worker, and ends it and its children, such as protoc, when its parent has ended.

A thread cannot do that reliably, because a library written in C may never let it run. So the process that the parent
starts is only a guard, which forks the worker. Windows cannot fork, and gets the thread.
"""

import contextlib
import glob
import os
import select
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Iterator
from typing import Final, NoReturn

MEMORY_BYTES_MAX: Final = 1 << 30
_LOOK_S: Final = 0.25
_FOLDER_PREFIX: Final = f"klamm-schemas-{os.urandom(8).hex()}-"  # the same in a guard and its worker


def can_fork() -> bool:
    """Returns whether workers have a guard."""
    return hasattr(os, "fork")


def confine(parent_pid: int) -> None:
    """Returns in the process that will do the work. Call it before any thread starts."""
    if not can_fork():
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the parent
        threading.Thread(target=_watch_from_inside, args=(parent_pid,), daemon=True).start()
        return
    is_memory_limited = _limit_memory()
    wakeup, writer = os.pipe()
    for number in (signal.SIGTERM, signal.SIGCHLD):
        signal.signal(number, lambda received, _: os.write(writer, bytes([received])))
    if worker_pid := os.fork():
        try:
            _guard(parent_pid, worker_pid, wakeup, is_memory_limited)
        except Exception:  # noqa: BLE001 - the process ends before Python could print it
            traceback.print_exc()
        finally:
            _end_worker(worker_pid)
    os.setpgid(0, 0)
    for number in (signal.SIGTERM, signal.SIGCHLD):
        signal.signal(number, signal.SIG_DFL)


@contextlib.contextmanager
def folder_for_request() -> Iterator[None]:
    """Holds all temporary files, so that the guard finds those of a worker that it has killed. Between requests there
    is none, because the guard may be killed, too.
    """
    with tempfile.TemporaryDirectory(prefix=_FOLDER_PREFIX, ignore_cleanup_errors=True) as folder:
        before, tempfile.tempdir = tempfile.tempdir, folder
        try:
            yield
        finally:
            tempfile.tempdir = before


def end_descendants(pid: int) -> None:
    """Kills the descendants of a process, on systems without process groups."""
    import psutil

    with contextlib.suppress(psutil.Error):
        for child in psutil.Process(pid).children(recursive=True):
            with contextlib.suppress(psutil.Error):
                child.kill()


def processor_s(pid: int) -> float | None:
    """Returns the processor time of a process and its descendants, or None if one of them has just ended."""
    import psutil

    try:
        process = psutil.Process(pid)
        return sum(sum(member.cpu_times()[:4]) for member in (process, *process.children(recursive=True)))
    except psutil.Error:
        return None


def _limit_memory() -> bool:
    """Limits the memory of this process, and returns False if the system refuses.

    Children inherit the limits. macOS refuses or ignores the one on memory.
    """
    import resource

    try:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    except ValueError, OSError:
        return False
    return sys.platform != "darwin"


def _guard(parent_pid: int, worker_pid: int, wakeup: int, is_memory_limited: bool) -> None:
    """Returns when the worker must end, or has ended."""
    os.close(0)
    os.close(1)  # the parent learns of the worker's end from this pipe
    while os.getppid() == parent_pid and (is_memory_limited or not _is_too_large(worker_pid)):
        if select.select([wakeup], [], [], _LOOK_S)[0]:
            return


def _end_worker(worker_pid: int) -> NoReturn:
    for kill in (os.kill, os.killpg):  # it may not have made its group yet
        with contextlib.suppress(OSError):
            kill(worker_pid, signal.SIGKILL)
    os.waitpid(worker_pid, 0)
    with contextlib.suppress(OSError):  # no folder for temporary files is writable
        for folder in glob.glob(os.path.join(glob.escape(tempfile.gettempdir()), f"{_FOLDER_PREFIX}*")):
            shutil.rmtree(folder, ignore_errors=True)
    os._exit(0)


def _is_too_large(pid: int) -> bool:
    import psutil

    try:
        worker = psutil.Process(pid)
        return (
            sum(process.memory_info().rss for process in (worker, *worker.children(recursive=True))) > MEMORY_BYTES_MAX
        )
    except psutil.Error:  # a child has just ended
        return False


def _watch_from_inside(parent_pid: int) -> None:
    import psutil

    while psutil.pid_exists(parent_pid) and not _is_too_large(os.getpid()):
        time.sleep(_LOOK_S)
    end_descendants(os.getpid())
    os._exit(1)
