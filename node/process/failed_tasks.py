"""Remembers which background tasks of this process have failed lately, so that the node can report them."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from ...base.background import FailedRequestError
from .stalls import WINDOW_S

SHOWN_S: Final = 600.0
"""How long a failure is reported. That is longer than any pause before a restart, and than the alert waits."""
_REQUESTS_MIN: Final = 3
"""This many requests must fail within a minute. A single one concerns only its client."""


class FailedTasks:
    """One for each process. `note` is its watcher for `watch_failures`."""

    def __init__(self, show: Callable[[Sequence[str]], None]) -> None:
        """Starts without any failure. `show` is called with `names` whenever they change."""
        self._show = show
        self._expiries: dict[str, asyncio.TimerHandle] = {}
        self._failed_requests_s: dict[str, deque[float]] = {}

    @property
    def names(self) -> list[str]:
        """The tasks that have failed within the last `SHOWN_S` seconds, in alphabetical order."""
        return sorted(self._expiries)

    def note(self, name: str, error: Exception) -> None:
        """Notes that a task or a request has failed just now."""
        if isinstance(error, FailedRequestError):
            times_s = self._failed_requests_s.setdefault(name, deque(maxlen=_REQUESTS_MIN))
            times_s.append(asyncio.get_running_loop().time())
            if len(times_s) < _REQUESTS_MIN or times_s[-1] - times_s[0] > WINDOW_S:
                return
        earlier = self._expiries.get(name)
        self._expiries[name] = asyncio.get_running_loop().call_later(SHOWN_S, self._forget, name)
        if earlier is None:
            self._show(self.names)
        else:
            earlier.cancel()

    def _forget(self, name: str) -> None:
        del self._expiries[name]
        self._show(self.names)
