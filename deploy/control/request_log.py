"""A bounded log of the requests that the brokers have reported. It does no I/O."""

from collections import deque
from dataclasses import replace
from itertools import islice
from operator import attrgetter
from typing import Final

from ...faults.seen_request import SeenRequest

REQUESTS_MAX: Final = 50_000
ROUTINE_REQUESTS_MAX: Final = 5_000
"""Empty fetches and heartbeats have a limit of their own, so that they never push out what a test asks about."""
FOLLOWED_MAX: Final = 10_000
"""How many requests a caller of `follow` may fall behind."""


class RequestLog:
    """The newest requests. Brokers report each request when it ends, and some also while they are pending."""

    def __init__(self) -> None:
        self._pending: dict[str, SeenRequest] = {}
        self._forgotten: set[str] = set()  # the requests that were pending when `forget` was called
        self._ended: deque[SeenRequest] = deque(maxlen=REQUESTS_MAX)
        self._routine: deque[SeenRequest] = deque(maxlen=ROUTINE_REQUESTS_MAX)
        self._followed: deque[SeenRequest] = deque(maxlen=FOLLOWED_MAX)
        self.count = 0
        """How many requests have ever ended."""

    def add(self, request: SeenRequest) -> bool:
        """Takes a report. Returns True if it adds a request that has ended."""
        if request.id in self._forgotten:
            if request.outcome != "pending":
                self._forgotten.remove(request.id)
            return False
        if request.outcome == "pending":
            self._pending[request.id] = request
            return False
        self._pending.pop(request.id, None)
        (self._routine if request.is_routine else self._ended).append(request)
        self._followed.append(request)
        self.count += 1
        return True

    def interrupted(self, id_prefix: str) -> list[SeenRequest]:
        """Returns final reports for the pending requests of a broker that has ended, and so will never answer them."""
        self._forgotten = {request_id for request_id in self._forgotten if not request_id.startswith(id_prefix)}
        return [
            replace(request, outcome="unanswered")
            for key, request in self._pending.items()
            if key.startswith(id_prefix)
        ]

    def all(self) -> list[SeenRequest]:
        """Returns all requests in the order in which they began."""
        return sorted((*self._ended, *self._routine, *self._pending.values()), key=attrgetter("began"))

    def ended_after(self, count: int) -> list[SeenRequest]:
        """Returns the requests that have ended since `self.count` had this value, in the order in which they ended."""
        return list(islice(reversed(self._followed), max(0, self.count - count)))[::-1]

    def forget(self) -> None:
        """Forgets all requests, also those that have yet to end."""
        self._forgotten.update(self._pending)
        for requests in (self._pending, self._ended, self._routine, self._followed):
            requests.clear()
