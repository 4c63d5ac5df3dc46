"""Keeps the advances in files, so that they hold for a broker that restarts, or was down or paused at the time.

All brokers share one file beside the control socket. That goes when the whole cluster stops, so each has a copy in its
log folder, too. Neither is synced: a test cluster need not survive a power cut.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

from ....faults.messages import ADVANCES_FILE
from .advances import Advance, Advances


class AdvanceFiles:
    """Changes `advances`, which others only read."""

    def __init__(self, shared_folder: Path, own_folder: Path) -> None:
        self.advances = Advances()
        self._shared, self._own = shared_folder / ADVANCES_FILE, own_folder / ADVANCES_FILE
        self._values: dict[str, Any] = {}  # as in the files: the advances as JSON, by the time at which they began
        self._version: tuple[int, int] | None = None  # of the shared file, when it was last read
        with suppress(FileNotFoundError, ValueError):
            self._take(json.loads(self._own.read_bytes()))
        self.refresh()

    def refresh(self) -> None:
        """Takes up what other brokers have written."""
        with suppress(FileNotFoundError, ValueError):
            status = self._shared.stat()
            if (status.st_ino, status.st_mtime_ns) != self._version:
                self._version = (status.st_ino, status.st_mtime_ns)
                values = json.loads(self._shared.read_bytes())
                if values != self._values:
                    self._take(values)
                    self._write(self._own)

    def put(self, advance: dict[str, Any]) -> None:
        """Adds an advance, or replaces an earlier step of it."""
        self.refresh()
        self._store({**self._values, str(advance["began_ms"]): advance})

    def clear(self) -> None:
        self.refresh()
        self._store({})

    def _store(self, values: dict[str, Any]) -> None:
        if values != self._values:
            self._take(values)
            self._write(self._shared)
            self._write(self._own)

    def _take(self, values: dict[str, Any]) -> None:
        self._values = values
        self.advances.replace(map(Advance.from_json, values.values()))

    def _write(self, path: Path) -> None:
        new = path.with_name(f"{ADVANCES_FILE}.{os.getpid()}")
        new.write_text(json.dumps(self._values))
        new.replace(path)
