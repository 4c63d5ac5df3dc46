"""Measures how long a node stands still: the lag of its event loop, and its garbage collections."""

from collections import deque
from collections.abc import Iterator
from typing import Final

from ..monitoring.metrics import Family, Histogram, Kind, label

PROBE_S: Final = 0.1
"""How often the lag is measured. A longer pause is always seen, and a shorter one only if a probe falls into it."""
RECENT_PROBES: Final = 60
"""These span a little more than the five seconds between two samples of the console."""


class Pauses:
    """`ProcessWatch` reports the lag, and `GarbageCollector` the collections."""

    def __init__(self) -> None:
        self._lags = Histogram()
        self._partial_collections = Histogram()
        self._full_collections = Histogram()
        self._recent_lags_ms: deque[float] = deque(maxlen=RECENT_PROBES)
        self._recent_collections_ms: deque[float] = deque(maxlen=RECENT_PROBES)  # the longest before each probe
        self._collection_since_probe_ms = 0.0

    def probed(self, lag_s: float) -> None:
        """Takes how late the event loop has run a timer."""
        lag_s = max(lag_s, 0.0)  # uvloop rounds its timers to milliseconds
        self._lags.observe(lag_s)
        self._recent_lags_ms.append(1000 * lag_s)
        self._recent_collections_ms.append(self._collection_since_probe_ms)
        self._collection_since_probe_ms = 0.0

    def collected(self, duration_s: float, *, is_full: bool) -> None:
        """Takes the duration of a garbage collection. A full one has scanned the frozen objects too."""
        histogram = self._full_collections if is_full else self._partial_collections
        histogram.observe(duration_s)
        self._collection_since_probe_ms = max(self._collection_since_probe_ms, 1000 * duration_s)

    @property
    def longest_recent_lag_ms(self) -> float | None:
        """The longest lag of the last six seconds, or None before the first probe."""
        return max(self._recent_lags_ms, default=None)

    @property
    def longest_recent_collection_ms(self) -> float | None:
        """The longest garbage collection of the last six seconds, or None before the first probe."""
        return max(self._recent_collections_ms, default=None)

    def families(self) -> Iterator[Family]:
        yield Family(
            "klamm_event_loop_lag_seconds",
            Kind.HISTOGRAM,
            "How late the event loop runs a timer that is set ten times a second. Requests wait as long.",
            list(self._lags.samples()),
        )
        yield Family(
            "klamm_garbage_collection_seconds",
            Kind.HISTOGRAM,
            "How long garbage collections stop the node. Only a full one scans all objects.",
            [
                *self._partial_collections.samples(label("kind", "partial")),
                *self._full_collections.samples(label("kind", "full")),
            ],
        )


PAUSES: Final = Pauses()
"""Those of this process."""
