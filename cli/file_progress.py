"""The progress bar of `klamm produce --file`."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

_PROGRESS_EVERY: Final = 500


class FileProgress:
    """Shows a progress bar on a terminal if the size of the input is known, otherwise nothing."""

    def __init__(self, file: Path | None) -> None:
        self._total = file.stat().st_size if file is not None and sys.stderr.isatty() else None
        self._bar: Any = None
        self._task: Any = None
        self._lines = 0
        self._bytes = 0

    def __enter__(self) -> Any:
        if self._total is not None:
            from rich.console import Console
            from rich.progress import BarColumn, DownloadColumn, Progress, TimeRemainingColumn, TransferSpeedColumn

            self._bar = Progress(
                BarColumn(),
                DownloadColumn(),
                TransferSpeedColumn(),
                TimeRemainingColumn(),
                console=Console(stderr=True),
            )
            self._task = self._bar.add_task("produce", total=self._total)
            self._bar.start()
        return self.advance

    def advance(self, size_bytes: int) -> None:
        if self._bar is not None:
            self._lines += 1
            self._bytes += size_bytes
            if self._lines % _PROGRESS_EVERY == 0:
                self._bar.update(self._task, completed=self._bytes)

    def __exit__(self, *_: object) -> None:
        if self._bar is not None:
            self._bar.update(self._task, completed=self._total)
            self._bar.stop()
