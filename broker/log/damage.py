"""What an open log knows about its own damage (rule 39): the one place where a damaged range is recorded.

A damaged range lies inside the log. The log end is right, so the replica stays in sync and serves the rest, while
`replication/repair/` fetches the range from another replica.
"""

from __future__ import annotations

from typing import NamedTuple

from .segments.segment_scan import DamagedRange as DamagedRange  # re-exported: this is where others look for it


class FoundDamage(NamedTuple):
    """What the loader hands over to the log.

    Each range must name a segment of the log. If the first segment is missing, the loader creates an empty one at the
    log start. What it could not rebuild because of the ranges is rebuilt after their repair; until then, nothing that
    depends on it is served.
    """

    ranges: tuple[DamagedRange, ...] = ()
    producers_unknown_from: int | None = None  # the producers' state lacks batches from this offset on
    aborts_unknown: tuple[int, int] | None = None  # (first, end offset): abort markers there may lack index entries


class LogDamage:
    """The damage of one log. It is true if there is any."""

    def __init__(self, found: FoundDamage) -> None:
        self.ranges = found.ranges
        self.producers_unknown_from = found.producers_unknown_from
        self.aborts_unknown = found.aborts_unknown

    def __bool__(self) -> bool:
        return bool(self.ranges) or self.producers_unknown_from is not None or self.aborts_unknown is not None
