"""Where Windows differs: clients run there, and servers do not."""

from __future__ import annotations

import sys
from typing import Final

USE_WSL: Final = (
    "Klamm's servers do not run on Windows; use WSL (`wsl --install`), and install Klamm there. Clients on Windows "
    "reach a cluster in WSL at 127.0.0.1"
)


def can_run_servers() -> bool:
    """False on Windows. Servers need signals, Unix sockets, and files that can be renamed while they are open."""
    return sys.platform != "win32"


def lock_file(descriptor: int) -> None:
    """Locks a file until it is closed, or the process ends. :raises BlockingIOError: somebody else has the lock"""
    if sys.platform == "win32":
        import msvcrt

        try:
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        except PermissionError as error:
            raise BlockingIOError(*error.args) from None
    else:
        import fcntl

        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
