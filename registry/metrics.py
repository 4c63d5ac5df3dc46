"""The metrics of the registry's requests and of its store."""

import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from ..node.monitoring.metrics import Family, Histogram, Kind, Sample, counter, gauge, label
from .store import Store

_METHODS: Final = ("GET", "POST", "PUT", "DELETE")
_RECENT_S: Final = 300  # as in deploy/samples/registry-alerts.yml
_COUNTERS: Final = {
    "writes": "Changes that this instance has stored.",
    "write_conflicts": "Writes that were repeated, because another instance was faster.",
    "odd_records": "Records in the topic that are not understood.",
    "void_records": "Records in the topic that do not count.",
    "reloads": "How often the topic was read again from its start.",
    "warnings": "Hazards in schemas that were registered.",
}


class RequestMetrics:
    """Counts requests by method and status. No label is chosen by clients, so the number of series is bounded."""

    def __init__(self) -> None:
        # Prometheus sees no increase in a series that begins with 1, and would miss the first errors.
        self._counts = Counter({(method, status): 0 for method in _METHODS for status in (200, 500, 503)})
        self._durations: defaultdict[str, Histogram] = defaultdict(Histogram)
        self._last_failure_s = -math.inf

    def observe(self, method: str, status: int, duration_s: float) -> None:
        method = method if method in _METHODS else "other"
        self._counts[method, status] += 1
        self._durations[method].observe(duration_s)
        if status >= 500:
            self._last_failure_s = time.monotonic()

    def has_failed_recently(self) -> bool:
        """Returns True if a request has got a status of 500 or more in the last minutes."""
        return time.monotonic() - self._last_failure_s < _RECENT_S

    def families(self) -> Iterator[Family]:
        counts = (
            Sample(count, f"{label('method', method)},{label('status', status)}")
            for (method, status), count in self._counts.items()
        )
        yield counter("klamm_registry_requests_total", "Requests, by method and HTTP status.", *counts)
        durations = [sample for method, of in self._durations.items() for sample in of.samples(label("method", method))]
        yield Family("klamm_registry_request_seconds", Kind.HISTOGRAM, "How long requests take.", durations)


def store_families(store: Store) -> Iterator[Family]:
    """Yields metrics on the size of the registry, and on what this instance has done with its topic."""
    for name, count in store.counts().items():
        yield gauge(f"klamm_registry_{name}", f"All {name}, including soft-deleted ones.", count)
    yield gauge("klamm_registry_stored_bytes", "Estimated size of versions, settings and contexts.", store.stored_bytes)
    yield gauge("klamm_registry_stored_bytes_max", "The setting max.stored.bytes.", store.bytes_max)
    for name, count in store.counters.items():
        yield counter(f"klamm_registry_{name}_total", _COUNTERS.get(name, name), count)
