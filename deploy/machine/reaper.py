"""The reaper: kills the nodes of a cluster and removes its folder when the owner of the cluster has ended.

It is a separate script that runs as `python -I -S reaper.py OWNER_PID TOKEN [FOLDER...]` and only imports the standard
library, so that it starts quickly and needs little memory. Where there is no /proc it asks psutil.

The owner writes a line "PID START_TIME" for each node to its standard input, and "end" to make it clean up now. When
the owner ends for any reason, even SIGKILL, the kernel closes the pipe. If a fork of the owner keeps the pipe open, the
pidfd of the owner shows its end.

PR_SET_PDEATHSIG would be the obvious solution, but it reacts to the end of the *thread* that started a node, does not
remove the folder, and exists only on Linux.

The exit code is 0 if everything was removed, and 1 otherwise.
"""

import os
import select
import signal
import sys
import time

TYPE_CHECKING = False  # importing typing would slow down the start
if TYPE_CHECKING:
    from collections.abc import Callable

    import psutil


TOKEN_VARIABLE = "KLAMM_CLUSTER_TOKEN"
"""Set in the environment of all nodes. It identifies nodes that were started but not yet reported."""
KILL_SECONDS_MAX = 10.0
END = b"end\n"
ENDED_SUFFIX = ".ended"
"""An owner that does not wait for the reaper adds this to the name of the folder."""
HAS_PROC = os.path.isdir("/proc/self")
PYTHON = (sys.executable, "-I", "-S") if HAS_PROC else (sys.executable, "-P")
"""The start of the reaper's command line. With -S it would not find psutil."""
_POLL_SECONDS = 0.2
_THREAD_COUNT_FIELD = 17


def process_start_time(pid: int) -> str | None:
    """Returns the start time of a process, or None if it does not exist. No other process with this pid can have the
    same one.

    A zombie does not count, because it has ended.
    """
    if not HAS_PROC:
        # The hash is of the pid and the start time. Unlike create_time(), it stays the same when the clock is set.
        return _ask_psutil(pid, lambda process: None if process.status() == "zombie" else str(hash(process)))
    fields = _stat_fields(pid)
    # The state is that of the main thread. A killed process keeps its ports until its last thread has ended.
    if fields is None or (fields[0] in ("Z", "X") and int(fields[_THREAD_COUNT_FIELD]) <= 1):
        return None
    return f"{_boot_id()}/{fields[19]}"


def process_is_stopped(pid: int) -> bool:
    """Returns True if the process exists and is paused (SIGSTOP)."""
    if not HAS_PROC:
        return _ask_psutil(pid, lambda process: process.status()) == "stopped"
    fields = _stat_fields(pid)
    return fields is not None and fields[0] == "T"


def process_folder(pid: int) -> str | None:
    """Returns a path that leads to the working folder of a process, if the system tells."""
    return f"/proc/{pid}/cwd" if HAS_PROC else _ask_psutil(pid, lambda process: process.cwd())


def signal_process(pid: int, start_time: str, signal_number: int) -> bool:
    """Sends a signal to exactly this process, and never to another one with the same pid. Returns False if it has
    ended.
    """
    pidfd = _open_pidfd(pid)
    try:
        if process_start_time(pid) != start_time:
            return False
        if sys.platform == "linux" and pidfd is not None:
            signal.pidfd_send_signal(pidfd, signal_number)
        else:
            os.kill(pid, signal_number)
    except ProcessLookupError:
        return False
    finally:
        if pidfd is not None:
            os.close(pidfd)
    return True


def processes_with_token(token: str) -> set[tuple[int, str]]:
    """Returns all processes with this token in their environment, or none if the system does not show environments."""
    processes = ((pid, process_start_time(pid)) for pid in _pids() if pid != os.getpid() and _has_token(pid, token))
    return {(pid, start_time) for pid, start_time in processes if start_time is not None}


def main(arguments: list[str]) -> int:
    """Waits until the owner has ended, and then cleans up."""
    owner_pid = int(arguments[0])
    token = arguments[1]
    folders = [folder + suffix for folder in arguments[2:] for suffix in ("", ENDED_SUFFIX)]
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    nodes = _nodes_when_owner_is_gone(owner_pid)
    all_gone = _kill(nodes, token)
    removed = [_remove(folder) for folder in folders]
    return 0 if all(removed) and all_gone else 1


def _nodes_when_owner_is_gone(owner_pid: int) -> set[tuple[int, str]]:
    pidfd = _open_pidfd(owner_pid)
    # Without a pidfd, the reaper notices the owner's end when its parent process changes.
    watched, poll_s = ([0], _POLL_SECONDS) if pidfd is None else ([0, pidfd], None)
    received = b""
    while True:
        ready, _, _ = select.select(watched, [], [], poll_s)
        if not ready and os.getppid() == owner_pid:
            continue
        chunk = os.read(0, 65536) if 0 in ready else b""
        received += chunk
        if not chunk or received.endswith(END):
            break
    lines = (line.decode().split(" ") for line in received.splitlines() if line.count(b" ") == 1)
    return {(int(pid), start_time) for pid, start_time in lines}


def _kill(nodes: set[tuple[int, str]], token: str) -> bool:
    deadline = time.monotonic() + KILL_SECONDS_MAX
    while time.monotonic() < deadline:
        nodes |= processes_with_token(token)
        nodes = {(pid, start_time) for pid, start_time in nodes if signal_process(pid, start_time, signal.SIGKILL)}
        if not nodes:
            return True
        time.sleep(0.005)
    return False


def _remove(folder: str) -> bool:
    """Removes a folder without following links. It avoids `shutil`, whose import takes longer than everything else
    here.
    """
    if os.path.isdir(folder) and not os.path.islink(folder):
        _try(_empty, folder)
        _try(os.rmdir, folder)
    return not os.path.lexists(folder)


def _empty(folder: str) -> None:
    for _, folders, files, descriptor in os.fwalk(folder, topdown=False):
        for name in (*files, *folders):  # `os.walk` lists links to folders among the folders
            if not _try(os.unlink, name, dir_fd=descriptor):
                _try(os.rmdir, name, dir_fd=descriptor)


def _try(change: Callable[..., None], path: str, **options: int) -> bool:
    try:
        change(path, **options)
    except OSError:
        return False
    return True


def _stat_fields(pid: int) -> list[str] | None:
    """Returns the fields of /proc/PID/stat after the name of the command, which can contain spaces and brackets. The
    first one is the state.
    """
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
            return stat.read().rpartition(")")[2].split()
    except OSError:
        return None


def _boot_id() -> str:
    try:
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as boot_id:
            return boot_id.read().strip()
    except OSError:
        return ""


def _open_pidfd(pid: int) -> int | None:
    if sys.platform == "linux":
        try:
            return os.pidfd_open(pid)
        except OSError, AttributeError:
            pass  # the process has ended, the system is too old, or a sandbox forbids it
    return None


def _pids() -> list[int]:
    if HAS_PROC:
        return [int(name) for name in os.listdir("/proc") if name.isdigit()]
    import psutil

    return psutil.pids()


def _has_token(pid: int, token: str) -> bool:
    if not HAS_PROC:
        return _ask_psutil(pid, lambda process: process.environ().get(TOKEN_VARIABLE)) == token
    try:
        with open(f"/proc/{pid}/environ", "rb") as environ:
            return f"{TOKEN_VARIABLE}={token}".encode() in environ.read().split(b"\0")
    except OSError:
        return False  # it belongs to another user, or has just ended


def _ask_psutil[T](pid: int, question: Callable[[psutil.Process], T]) -> T | None:
    """Returns None if the process has ended, or belongs to another user."""
    import psutil

    try:
        return question(psutil.Process(pid))
    except psutil.Error, OSError:
        return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
