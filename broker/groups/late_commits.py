"""Keeps a delayed TxnOffsetCommit from replacing newer offsets. Pure.

Its older offsets would be the last in the log, and would count. The group would process records twice. With protocol 1
this can happen in the producer's next transaction, because that has the same epoch; with protocol 2, if a program
commits several times in one transaction.

`coordination/client_connection.py` says how such a request is recognized. That does not help if a client gives up a
commit without repeating it, and then commits offsets of other partitions in a transaction with the same epoch.
"""

from collections import OrderedDict
from typing import Final

from ...proto.identifiers import ProducerId
from ..coordination.client_connection import Attempt, ClientConnection, LastConnection

PRODUCERS_MAX: Final = 10_000
"""The limit for one partition of __consumer_offsets. Fewer producers than this commit while a request is delayed."""
KEPT_MS: Final = 1_800_000
"""A producer that has not committed for this long is forgotten. No network delays a request that much."""


class LateCommits:
    """Tracks the commits of all producers during one leadership."""

    def __init__(self, since_ms: int) -> None:
        """Begins to track commits. `since_ms` is when this broker became the coordinator. Times are monotonic."""
        self._since_ms = since_ms
        self._last: OrderedDict[ProducerId, tuple[int, LastConnection]] = OrderedDict()  # with the time of its use

    def __len__(self) -> int:
        return len(self._last)

    def holds_back(self, producer_id: ProducerId, origin: ClientConnection | Attempt, now_ms: int) -> bool:
        """Returns True if the commit may be late, and must be sent again. Otherwise it must be written now."""
        known = self._last.pop(producer_id, None)
        last = LastConnection(self._since_ms) if known is None else known[1]
        self._last[producer_id] = now_ms, last
        while len(self._last) > PRODUCERS_MAX or next(iter(self._last.values()))[0] < now_ms - KEPT_MS:
            self._last.popitem(last=False)
        return last.holds_back(origin, now_ms)
