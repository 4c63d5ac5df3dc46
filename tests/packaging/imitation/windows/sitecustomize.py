"""Takes from Python the modules and functions that it lacks on Windows. Sockets and files keep the rules of Linux."""

# These look for what is hidden below while they are imported, because they know that they run on Linux.
import asyncio
import multiprocessing.connection  # noqa: F401
import os
import random  # noqa: F401
import select
import shutil  # noqa: F401
import signal
import socket
import sys
import uuid  # noqa: F401

import psutil  # noqa: F401

sys.path.insert(0, os.path.dirname(os.path.dirname(__file__)))
from other_platform import hide, show_platform

del sys.path[0]


class _Msvcrt:
    """The module that only Windows has, as far as Klamm uses it."""

    LK_NBLCK = 2

    def __init__(self, fcntl):
        self._fcntl = fcntl

    def locking(self, descriptor, mode, size):
        try:
            self._fcntl.flock(descriptor, self._fcntl.LOCK_EX | self._fcntl.LOCK_NB)
        except BlockingIOError:
            raise PermissionError(13, "Permission denied") from None


def _not_implemented(*_):
    raise NotImplementedError


def _socket_pair(*_, _pair=socket.socketpair, _family=socket.AF_UNIX):
    return _pair(_family)


sys.modules["msvcrt"] = _Msvcrt(__import__("fcntl"))
sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios", "tty", "pty", "pwd", "grp", "syslog", "uvloop"]))
hide(os, "fork register_at_fork pread pwrite preadv pwritev readv writev fdatasync posix_fadvise pidfd_open sendfile")
hide(os, "geteuid getgid getpgid setsid killpg chown fchmod mkfifo statvfs sysconf getloadavg waitid nice")
hide(os, "O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK sched_getaffinity getpriority")
os.process_cpu_count = os.cpu_count  # as on systems without sched_getaffinity
hide(signal, "SIGHUP SIGKILL SIGSTOP SIGCONT SIGUSR1 SIGUSR2 SIGPIPE SIGCHLD SIGALRM SIGWINCH SIGQUIT")
hide(signal, "alarm pause setitimer pthread_sigmask pthread_kill pidfd_send_signal")
hide(socket, "AF_UNIX SO_PEERCRED SO_REUSEPORT MSG_DONTWAIT send_fds recv_fds")
hide(select, "poll epoll POLLIN POLLHUP")
socket.socketpair = _socket_pair
asyncio.SelectorEventLoop.add_signal_handler = _not_implemented
show_platform("win32")
