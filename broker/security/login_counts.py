"""Counts the successful, failed and expired logins of a broker, for its metrics."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class LoginCounts:
    """Each by the name of the listener."""

    successful: Counter[str] = field(default_factory=Counter)
    failed: Counter[str] = field(default_factory=Counter)
    expired: Counter[str] = field(default_factory=Counter)  # connections closed because they did not log in again
