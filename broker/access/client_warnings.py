"""Keeps this broker's warnings about clients, for its log, its metrics and `klamm doctor`.

Clients choose their ids, so everything here is bounded: the length of names, the number of clients, and the log.
Warnings live in memory, and end with the process.
"""

import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from typing import Any, Final, override

from ...base.clock import Clock
from ...node.process.bounded_log import BoundedLog
from ...proto.client_warnings.catalog import IN_BROKERS, ClientWarning, WarningKind, warning_about
from ...proto.client_warnings.libraries import without_serial_number

CLIENTS_MAX: Final = 200
"""For each kind. The client that was warned about least recently makes room."""
KEPT_MS: Final = 24 * 3_600_000
"""After this time without a repetition, a warning is forgotten. The next one is logged again."""
NAME_LENGTH_MAX: Final = 249
SERIES_MAX: Final = 2000

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class Finding:
    """One kind of mistake of one client. The library, the host and the facts are those of its last occurrence."""

    kind: WarningKind
    client_id: str
    library: str
    host: str
    facts: dict[str, Any]
    first_ms: int
    last_ms: int
    count: int = 1

    @property
    def warning(self) -> ClientWarning:
        return warning_about(self.kind, self.client_id, self.library, **self.facts)


class ClientWarnings:
    """One per broker."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._log = BoundedLog(logger, lambda: clock.monotonic_ms() / 1000)
        self._findings: dict[WarningKind, OrderedDict[str, Finding]] = {kind: OrderedDict() for kind in IN_BROKERS}
        self._series: OrderedDict[Hashable, tuple[int, int]] = OrderedDict()  # when each began, and its length
        self._commits: OrderedDict[Hashable, int] = OrderedDict()
        self.counts: Counter[WarningKind] = Counter()
        self.on_finding: Callable[[Finding], None] | None = None
        """Called for every occurrence. Only a cluster for tests sets it."""

    def add(self, kind: WarningKind, client_id: str, library: str, host: str, facts: dict[str, Any]) -> None:
        """Counts a mistake, and logs it if it is the first of this kind and client. Names in `facts` must be short."""
        client_id = without_serial_number(client_id[:NAME_LENGTH_MAX])
        findings = self._findings[kind]
        now_ms = self._clock.wall_ms()
        self.counts[kind] += 1
        finding = findings.get(client_id)
        if finding is None or now_ms - finding.last_ms > KEPT_MS:
            finding = Finding(kind, client_id, library, host, facts, now_ms, now_ms)
            self._log.warning("client_warning kind=%s client_id=%r host=%s %s", kind, client_id, host, _Text(finding))
        else:
            finding.library = library
            finding.host = host
            finding.facts = facts
            finding.last_ms = now_ms
            finding.count += 1
        _keep(findings, client_id, finding, CLIENTS_MAX)
        if self.on_finding is not None:
            self.on_finding(finding)

    def current(self) -> Iterator[Finding]:
        """Yields the findings of the last day."""
        oldest_ms = self._clock.wall_ms() - KEPT_MS
        for findings in self._findings.values():
            yield from (finding for finding in findings.values() if finding.last_ms >= oldest_ms)

    def completes_series(self, key: Hashable, length: int, within_ms: int) -> bool:
        """Counts an event. True if there have been `length` with this key within the time; a new series then begins."""
        now_ms = self._clock.monotonic_ms()
        began_ms, count = self._series.pop(key, (now_ms, 0))
        if now_ms - began_ms > within_ms:
            began_ms = now_ms
            count = 0
        if count + 1 < length:
            _keep(self._series, key, (began_ms, count + 1), SERIES_MAX)
        return count + 1 >= length

    def end_series(self, key: Hashable) -> None:
        self._series.pop(key, None)

    def advance_of(self, key: Hashable, position: int) -> int | None:
        """Remembers the position of a commit, and returns its distance from the previous one with this key."""
        previous = self._commits.get(key)
        _keep(self._commits, key, position, SERIES_MAX)
        return None if previous is None else position - previous


class _Text:
    """Is put into words only if its line is written."""

    def __init__(self, finding: Finding) -> None:
        self._finding = finding

    @override
    def __str__(self) -> str:
        warning = self._finding.warning
        return f"message={warning.message} {warning.remedy}"


def _keep(recent: OrderedDict[Any, Any], key: Hashable, value: object, size_max: int) -> None:
    recent[key] = value
    recent.move_to_end(key)
    if len(recent) > size_max:
        recent.popitem(last=False)
