"""Closes what a loaded site must not share with a forked process, and finds what cannot be closed. It needs Linux."""

import gc
import multiprocessing
import os
import socket
import stat
import sys
import threading
from contextlib import suppress
from typing import Final

from django.core.cache import caches
from django.db import connections

from .library_names import thread_module

_SQLITE_HEADER: Final = b"SQLite format 3\0"
_RESTARTING_PACKAGES: Final = ("klamm.", "sentry_sdk.")


def close_connections() -> None:
    """Closes Django's databases, their pools, and its caches. They all connect again on their next use."""
    for database in connections.all(initialized_only=True):
        database.close()
        if hasattr(database, "close_pool"):  # PostgreSQL and Oracle
            database.close_pool()
    caches.close_all()

    # The caches for Redis ignore `close`, and offer no common way to reach their pools.
    for library in ("redis.connection", "valkey.connection"):
        if module := sys.modules.get(library):
            for candidate in gc.get_objects():
                if issubclass(type(candidate), module.ConnectionPool):  # `isinstance` would evaluate lazy objects
                    candidate.disconnect()


def thread_names() -> set[str]:
    """Returns the names of Python's other threads, except those that a fork starts again when it needs them."""
    others = [thread for thread in threading.enumerate() if thread is not threading.current_thread()]
    return {thread.name for thread in others if not thread_module(thread).startswith(_RESTARTING_PACKAGES)}


def shared_resource() -> str | None:
    """Describes a connection or a process that this process would share with its forks, if it has one."""
    if processes := multiprocessing.active_children():
        return f"the process {processes[0].name}"
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # it is closed by now, not connected, or not readable
            if peer := _peer(descriptor):
                return f"a connection to {peer}"
    return None


def _peer(descriptor: int) -> str | None:
    """Returns the server or the SQLite file that a descriptor is connected to."""
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISREG(mode) and os.pread(descriptor, len(_SQLITE_HEADER), 0) == _SQLITE_HEADER:
        return os.readlink(f"/proc/self/fd/{descriptor}")
    if not stat.S_ISSOCK(mode):
        return None
    if any(os.path.sameopenfile(descriptor, standard) for standard in (0, 1, 2)):  # systemd's journal is a socket
        return None

    # Without SOCK_NONBLOCK, Python would apply its default timeout, and so change the mode of the site's socket.
    # O_NONBLOCK is the same flag on Linux, and its name also exists on macOS.
    with socket.socket(type=socket.SOCK_STREAM | os.O_NONBLOCK, fileno=os.dup(descriptor)) as copy:
        if copy.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) != socket.SOCK_STREAM:  # datagrams cannot get mixed up
            return None
        address = copy.getpeername()
    if isinstance(address, tuple):
        return f"{address[0]}:{address[1]}"
    return os.fsdecode(address) or None  # the ends of a socket pair have no address
