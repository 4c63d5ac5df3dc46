"""Takes from Python and psutil what they lack on macOS, and adds F_FULLFSYNC. `rules.c` has the rules of the kernel."""

import ctypes
import fcntl
import importlib.machinery
import os
import resource
import signal
import socket
import sys

sys.path.insert(0, os.path.dirname(os.path.dirname(__file__)))
from other_platform import hide, show_platform

del sys.path[0]

hide(os, "pidfd_open P_PIDFD fdatasync posix_fadvise posix_fallocate pipe2 memfd_create eventfd splice O_DIRECT")
hide(os, "sched_getaffinity sched_setaffinity sched_getscheduler getresuid")
os.process_cpu_count = os.cpu_count  # as on systems without sched_getaffinity
hide(signal, "pidfd_send_signal sigtimedwait sigwaitinfo")
vars(socket)["TCP_KEEPALIVE"] = socket.TCP_KEEPIDLE  # the same option under the name that macOS has
hide(socket, "SO_PEERCRED SO_PASSCRED TCP_CORK TCP_KEEPIDLE TCP_QUICKACK TCP_USER_TIMEOUT TCP_INFO MSG_MORE")
hide(resource, "prlimit RUSAGE_THREAD")
show_platform("darwin")

_set_limit = resource.setrlimit


def _set_limit_but_of_memory(kind, limits):
    if kind == resource.RLIMIT_AS:
        raise ValueError("current limit exceeds maximum limit")
    _set_limit(kind, limits)


resource.setrlimit = _set_limit_but_of_memory

_control_file = fcntl.fcntl
_FULL_SYNCS = os.environ.get("IMITATED_FULL_SYNCS")


def _control_file_or_sync_fully(file, command, argument=0, /):
    """Notes the inode of each full sync in a file, because nothing else tells it from fsync on Linux."""
    if command != fcntl.F_FULLFSYNC:
        return _control_file(file, command, argument)
    os.fsync(file)
    if _FULL_SYNCS:
        with open(_FULL_SYNCS, "a") as noted:
            noted.write(f"{os.fstat(file if isinstance(file, int) else file.fileno()).st_ino}\n")
    return 0


vars(fcntl).update(F_FULLFSYNC=51, fcntl=_control_file_or_sync_fully)


class _PsutilOfMacos:
    """Finds psutil as usual, lets it read /proc, and leaves it only what it can do on macOS."""

    def find_spec(self, name, path=None, target=None):
        spec = importlib.machinery.PathFinder.find_spec(name) if name == "psutil" else None
        if spec is not None:
            self._execute, spec.loader.exec_module = spec.loader.exec_module, self._exec_module
        return spec

    def _exec_module(self, psutil):
        # The sandbox's workers do not inherit the library that hides /proc.
        is_hidden = "LD_PRELOAD" in os.environ
        shows_proc = ctypes.c_int.in_dll(ctypes.CDLL(None), "shows_proc") if is_hidden else ctypes.c_int()
        shows_proc.value = 1
        try:
            self._execute(psutil)
        finally:
            shows_proc.value = 0
        psutil.PROCFS_PATH = "/./proc"
        for name in ("io_counters", "ionice", "rlimit", "cpu_affinity", "cpu_num", "memory_maps"):
            if hasattr(psutil.Process, name):
                delattr(psutil.Process, name)

        def only_for_root(*_, **__):
            raise psutil.AccessDenied

        psutil.net_connections = only_for_root


sys.meta_path.insert(0, _PsutilOfMacos())
