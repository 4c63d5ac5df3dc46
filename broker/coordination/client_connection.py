"""Recognizes a delayed request by the connection on which it arrives. Pure.

If a request is delayed in the network, its client closes the connection, sends the request again, and goes on. When the
first one arrives after all, it may undo what has happened since.

Clients send many kinds of requests one at a time, and wait for the answer. So when such a request is served, no earlier
one of the kind can be under way on its connection, nor on one that was opened later. On any other connection, the first
request must have no effect, and its client is told to send it again. Nobody repeats a late request, because nobody
reads the answer. No request is refused for good, whatever connections a client uses.

The SDK abandons a call without closing its connection, so it numbers its attempts instead.
"""

from typing import Final, NamedTuple

SENDERS_MAX: Final = 4
"""Whose attempts are remembered. A request of a producer that has been closed must not fence the next one either."""


class ClientConnection(NamedTuple):
    """Of Kafka's protocol: requests over gRPC have none."""

    connection_id: int  # distinct for each connection of this process
    opened_ms: int  # monotonic


class Attempt(NamedTuple):
    """Identifies one attempt of the SDK to send a request."""

    sender_id: int
    number: int  # grows with each request of the sender


class LastConnection:
    """Over which one client has sent its last request of one kind. Times are monotonic."""

    __slots__ = ("_asked_again", "_attempts", "_connection_id", "_served_ms")

    def __init__(self, since_ms: int) -> None:
        """Begins to track requests.

        `since_ms` is the time from which this broker would know of one. Another one may have served some before.
        """
        self._connection_id: int | None = None
        self._served_ms = since_ms
        self._asked_again: int | None = None  # the last connection whose request must be repeated
        self._attempts: tuple[Attempt, ...] = ()  # the last one of each sender, newest first

    def holds_back(self, origin: ClientConnection | Attempt, now_ms: int) -> bool:
        """Returns True if the request may be late, and must be sent again. Otherwise it is served now."""
        if isinstance(origin, Attempt):
            return self._was_overtaken(origin)
        connection_id, opened_ms = origin
        if connection_id not in (self._connection_id, self._asked_again) and opened_ms <= self._served_ms:
            self._asked_again = connection_id
            return True
        self._connection_id = connection_id
        self._served_ms = now_ms
        self._asked_again = None
        return False

    def _was_overtaken(self, attempt: Attempt) -> bool:
        if any(
            earlier.sender_id == attempt.sender_id and earlier.number > attempt.number for earlier in self._attempts
        ):
            return True
        others = (earlier for earlier in self._attempts if earlier.sender_id != attempt.sender_id)
        self._attempts = (attempt, *others)[:SENDERS_MAX]
        return False
