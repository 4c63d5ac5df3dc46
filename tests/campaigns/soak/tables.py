"""Says which of the nodes' tables have filled, which have levelled off, and which were still growing. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from klamm.broker.access.client_warnings import SERIES_MAX
from klamm.broker.groups.late_commits import PRODUCERS_MAX
from klamm.broker.rpc.clients import CALLERS_MAX
from klamm.broker.security.authorizer import DECISIONS_MAX
from klamm.broker.security.client_quotas import REMEMBERED_MAX
from klamm.controller.decisions.limits import RESPONSES_MAX
from klamm.controller.decisions.remembered_responses import _PIECE_SIZE

from campaigns.soak.churn import EXPIRING_BROKER
from campaigns.soak.trend import Point

SNAPSHOT_ENTRIES: Final = 500
TAIL_RECORDS: Final = 2_000
LIMITS: Final[Mapping[str, int]] = {
    "Authorizer._known": DECISIONS_MAX,
    "Callers._callers": CALLERS_MAX,
    "ClientQuotas._limits": REMEMBERED_MAX,
    "ClientQuotas._usages": REMEMBERED_MAX,
    "ClientWarnings._commits": SERIES_MAX,
    "ClientWarnings._series": SERIES_MAX,
    "FetchSessions._sessions": int(EXPIRING_BROKER["max.incremental.fetch.session.cache.slots"]),
    "Journal._entries": SNAPSHOT_ENTRIES,
    "LateCommits._last": PRODUCERS_MAX,
    "MetadataLog._records": TAIL_RECORDS,
    "RememberedResponses.pieces": RESPONSES_MAX // _PIECE_SIZE,
}
"""By the names in a census. Some also drop old entries, and so only `flood.py` fills them."""
_FULL_SHARE: Final = 0.95
_NOISE_SHARE: Final = 0.1
_NOISE_ENTRIES: Final = 50


def is_filled(table: str, points: Iterable[Point]) -> bool:
    """True if the table has been about as large as its limit."""
    return table in LIMITS and any(size >= _FULL_SHARE * LIMITS[table] for _, size in points)


def as_text(processes: Mapping[str, Mapping[str, Sequence[Point]]], after_s: float) -> str:
    """Has a row for each table that has a limit above, or whose peak is higher after `after_s` than before."""
    rows = [f"{'process':18}{'table':40}{'limit':>8}{'early peak':>12}{'late peak':>12}"]
    for process, tables in processes.items():
        for name, points in sorted(tables.items()):
            early = max((size for second, size in points if second < after_s), default=0)
            late = max((size for second, size in points if second >= after_s), default=0)
            limit, grows = LIMITS.get(name), late > early * (1 + _NOISE_SHARE) + _NOISE_ENTRIES
            if is_filled(name, points):
                verdict = "filled"
            elif limit is not None or grows:
                verdict = "still growing" if grows else "level"
            else:
                continue
            rows.append(f"  {process:16}{name:40}{limit or '':>8}{early:12.0f}{late:12.0f}  {verdict}")
    return "\n".join(rows)
