"""How a read says that it needs something from the bucket first."""

from __future__ import annotations

import asyncio


class Downloading(Exception):
    """Aborts a read. Repeat it when `task` is done, and do not cancel that: others may wait for it too."""

    def __init__(self, task: asyncio.Task[None]) -> None:
        super().__init__()
        self.task = task
