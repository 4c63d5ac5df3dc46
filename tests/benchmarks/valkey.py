"""A Valkey server with `appendonly yes`, for the rows that compare task frameworks on it and on Klamm."""

from __future__ import annotations

import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from harness.free_ports import free_range
from harness.waiting import wait_for


class Valkey(NamedTuple):
    """A running server."""

    url: str
    pid: int


@contextmanager
def valkey() -> Iterator[Valkey]:
    """Runs `valkey-server` or `redis-server` from the PATH. It syncs its file each second, which is its default."""
    command = shutil.which("valkey-server") or shutil.which("redis-server")
    if command is None:
        raise FileNotFoundError("this row needs valkey-server or redis-server on the PATH")
    port = free_range(1)
    options = ["--bind", "127.0.0.1", "--port", str(port), "--appendonly", "yes"]
    with (
        tempfile.TemporaryDirectory(prefix="valkey-") as folder,
        subprocess.Popen([command, *options], cwd=folder, stdout=subprocess.DEVNULL) as server,
    ):
        try:
            wait_for(lambda: _listens(port))
            yield Valkey(f"redis://127.0.0.1:{port}", server.pid)
        finally:
            server.kill()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
