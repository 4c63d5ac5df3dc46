"""How soon a person must act on a problem. `problems.py` gives each kind its severity.

This is a module of its own, because commands that only print a status should not have to import protobuf.
"""

from enum import StrEnum
from typing import Final

EVENT_IS_RECENT_MS: Final = 3_600_000
"""For this long, an event counts like a notice of its severity. After that, it is only history."""


class Severity(StrEnum):
    """The values of the label `severity` in metrics and alerts, with the most urgent one first."""

    CRITICAL = "critical"
    """Clients fail or records are lost, so somebody should be woken up."""
    WARNING = "warning"
    """Somebody must act, but it can wait until the morning."""
    INFO = "info"
    """It is only shown, and raises no alert."""

    @property
    def rank(self) -> int:
        """The key by which the most urgent one sorts first."""
        return _RANKS[self]


_RANKS: Final = {severity: rank for rank, severity in enumerate(Severity)}
