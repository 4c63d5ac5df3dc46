"""The file with what a client library needs to connect: where the brokers are, and how its user logs in.

The file changes together with the user's password. Each thread of a client program then creates new clients, as a
program does when it is restarted with another password.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any


class Connection:
    """The file as one thread has read it last."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._seen = (-1, -1)

    def read(self) -> dict[str, Any]:
        """The library's settings, under its own names."""
        self._seen = self._version()
        settings: dict[str, Any] = json.loads(self._path.read_text(encoding="utf-8"))
        return settings

    def has_changed(self) -> bool:
        """True if the file is another one than that which was read last."""
        return self._version() != self._seen

    def _version(self) -> tuple[int, int]:
        found = self._path.stat()
        return found.st_ino, found.st_mtime_ns  # two files may be of the same tick of the clock


def write_connection(path: Path, settings: Mapping[str, Any]) -> None:
    """Puts the file in its place, whole."""
    beside = path.with_suffix(".new")
    beside.write_text(json.dumps(settings), encoding="utf-8")
    beside.replace(path)
