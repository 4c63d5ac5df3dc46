"""Phrases that several messages share. Pure."""

from collections.abc import Iterable, Sequence
from typing import Final

_NAMES_MAX: Final = 3


def count_of(number: int, what: str) -> str:
    """Returns "1 partition" or "2 partitions"."""
    return f"{number} {what}{'' if number == 1 else 's'}"


def id_list(brokers: Iterable[int]) -> str | None:
    """Returns "1,2,3", or None if there are no brokers."""
    return ",".join(map(str, brokers)) or None


def partition_list(names: Sequence[str]) -> str:
    """Returns the first few names of partitions, and how many more there are."""
    if len(names) <= _NAMES_MAX:
        return ", ".join(names)
    return f"{', '.join(names[: _NAMES_MAX - 1])} and {len(names) - _NAMES_MAX + 1} more partitions"


def time_ago(age_ms: float) -> str:
    """Returns "5 s ago", "12 min ago" or "3 h ago"."""
    return f"{time_span(age_ms)} ago"


def time_span(span_ms: float) -> str:
    """Returns "5 s", "12 min" or "3 h", rounded down."""
    seconds = max(0, int(span_ms / 1000))
    if seconds < 120:
        return f"{seconds} s"
    return f"{seconds // 60} min" if seconds < 7200 else f"{seconds // 3600} h"
