"""The file with a client library's connection settings: where the brokers are, and how its user logs in.

The file is replaced when the user's password changes. Each thread of a client program then creates new clients.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any


class Connection:
    """One thread's view of the file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._seen = (-1, -1)

    def read(self) -> dict[str, Any]:
        """Returns the settings, with the library's names for them."""
        self._seen = self._version()
        settings: dict[str, Any] = json.loads(self._path.read_text(encoding="utf-8"))
        return settings

    def has_changed(self) -> bool:
        """True if the file was replaced since the last `read`."""
        return self._version() != self._seen

    def _version(self) -> tuple[int, int]:
        found = self._path.stat()
        return found.st_ino, found.st_mtime_ns  # two versions can have the same modification time


def write_connection(path: Path, settings: Mapping[str, Any]) -> None:
    """Replaces the file atomically."""
    beside = path.with_suffix(".new")
    beside.write_text(json.dumps(settings), encoding="utf-8")
    beside.replace(path)
