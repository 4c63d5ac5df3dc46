"""Remembers which background tasks of this process have failed lately, so that the node can report them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

SHOWN_S: Final = 600.0
"""How long a failure is reported. That is longer than any pause before a restart, and than the alert waits."""


class FailedTasks:
    """One for each process. `note` is its watcher for `watch_failures`."""

    def __init__(self, show: Callable[[Sequence[str]], None]) -> None:
        """Starts without any failure. `show` is called with `names` whenever they change."""
        self._show = show
        self._expiries: dict[str, asyncio.TimerHandle] = {}

    @property
    def names(self) -> list[str]:
        """The tasks that have failed within the last `SHOWN_S` seconds, in alphabetical order."""
        return sorted(self._expiries)

    def note(self, name: str, _error: Exception) -> None:
        """Notes that a task has failed just now."""
        earlier = self._expiries.get(name)
        self._expiries[name] = asyncio.get_running_loop().call_later(SHOWN_S, self._forget, name)
        if earlier is None:
            self._show(self.names)
        else:
            earlier.cancel()

    def _forget(self, name: str) -> None:
        del self._expiries[name]
        self._show(self.names)
