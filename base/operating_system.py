"""Hides the differences between operating systems. On Windows, clients run and servers do not."""

import errno
import functools
import os
import socket
import sys
from typing import Final

if sys.platform == "win32":
    _FULL_SYNC: int | None = None
else:
    import fcntl

    _FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)

USE_WSL: Final = (
    "Klamm's servers do not run on Windows; use WSL (`wsl --install`), and install Klamm there. Clients on Windows "
    "reach a cluster in WSL at 127.0.0.1"
)
HAS_FULL_SYNC: Final = _FULL_SYNC is not None


def can_run_servers() -> bool:
    """Returns False on Windows.

    Servers need signals, Unix sockets, and files that can be renamed while they are open.
    """
    return sys.platform != "win32"


@functools.cache
def can_share_held_port() -> bool:
    """Returns True if a second socket can listen on a port that is held, as on Linux.

    macOS and the BSDs refuse that.
    """
    with socket.socket() as first, socket.socket() as second:
        for listener in (first, second):
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            first.bind(("127.0.0.1", 0))
            second.bind(first.getsockname())
        except OSError:
            return False
    return True


def sync_fully(descriptor: int, /) -> None:
    """Returns once a file or folder is on disk, with all its attributes.

    On macOS, fsync leaves the data in the drive's cache. Only F_FULLFSYNC empties that, which some network file systems
    do not offer.
    """
    if sys.platform != "win32" and _FULL_SYNC is not None:
        try:
            fcntl.fcntl(descriptor, _FULL_SYNC)
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)


def lock_file(descriptor: int) -> None:
    """Locks a file until it is closed, or the process ends.

    :raises BlockingIOError: somebody else has the lock
    """
    if sys.platform == "win32":
        import msvcrt

        try:
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        except PermissionError as error:
            raise BlockingIOError(*error.args) from None
    else:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
