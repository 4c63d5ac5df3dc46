"""Logs why a client waits, once for each outage. Clients retry for minutes, and raise no error before they give up."""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

logger = logging.getLogger(__name__)
"""Its messages are sentences, because `klamm produce` and `klamm consume` show them."""

PATIENCE_MS: Final = 5000
"""A failover or the first use of a coordinator is usually over sooner, and is not worth a warning."""
_FORGET_AFTER_MS: Final = 60_000
"""A client can give up, or no longer need what it waited for. A failure after this long begins a new wait."""
CLUSTER: Final = "for the cluster"


@dataclass(slots=True)
class _Wait:
    began_ms: int
    failed_ms: int
    is_logged: bool = False


class WaitLog:
    """The waits of one client. Each is named by its goal, which is the words after "Waiting", such as "to write"."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._waits: dict[str, _Wait] = {}

    def failed(self, goal: str, reason: object, *, at_once: bool = False) -> None:
        """Notes a failed attempt. It warns when attempts have failed for `PATIENCE_MS`, or with `at_once` now."""
        now_ms = self._now_ms()
        self._waits = {name: wait for name, wait in self._waits.items() if now_ms - wait.failed_ms < _FORGET_AFTER_MS}
        wait = self._waits.setdefault(goal, _Wait(began_ms=now_ms, failed_ms=now_ms))
        wait.failed_ms = now_ms
        if CLUSTER in self._waits:
            self._waits = {CLUSTER: self._waits[CLUSTER]}  # it explains all other waits
        is_due = at_once or now_ms - wait.began_ms >= PATIENCE_MS
        if is_due and goal in self._waits and not wait.is_logged:
            wait.is_logged = True
            logger.warning("Waiting %s: %s.", goal, str(reason).rstrip("."))
        else:
            logger.debug("Waiting %s: %s", goal, reason)

    def ended(self, goal: str) -> None:
        """Notes a successful attempt, so that the next outage gets its own warning."""
        wait = self._waits.pop(goal, None)
        if wait is not None and wait.is_logged:
            logger.info("No longer waiting %s.", goal)
