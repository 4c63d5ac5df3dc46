"""Limits the records that are on their way to a follower to about what its link carries in 300 ms and a round trip.

Nothing can overtake a message that has been sent, so a new write waits for all that is in flight, and so does a ping.
No fixed limit suits every link: a megabyte takes more than a second at 6 Mbit/s, but is too little to fill a long link.
So the limit follows the rate at which the follower returns its credit. Like TCP's BBR, it is that rate multiplied by a
time. The follower's credit and gRPC's window apply as well, and on a fast link they are reached first.

Pure.
"""

from collections import deque
from typing import Final

QUEUE_MS: Final = 300
"""How long a message should wait behind earlier ones.

A partition has one message in flight at a time, so with a shorter time, a single partition could not fill the link.
"""
LIMIT_BYTES_MIN: Final = 64 * 1024
"""The lowest limit, with which a stream also begins."""
KEPT_BYTES_MAX: Final = 1024 * 1024
"""The highest limit that is kept while there is too little traffic to confirm it. The link may have become slower."""


class _Message:
    """A message with records, for which the follower has not returned the credit yet."""

    def __init__(self, end_bytes: int, sent_ms: int, returned_bytes: int, returned_ms: int, is_probe: bool) -> None:
        self.end_bytes: Final = end_bytes  # all bytes that were sent up to its end
        self.sent_ms: Final = sent_ms
        # How much credit had been returned when it was sent, and since when. The rate is measured from there.
        self.returned_bytes: Final = returned_bytes
        self.returned_ms: Final = returned_ms
        self.is_probe: Final = is_probe  # as little as possible was in flight, so it shows the round trip


class InFlight:
    """The bytes of records in flight on one stream, and their limit."""

    def __init__(self) -> None:
        self.limit_bytes = LIMIT_BYTES_MIN
        self._messages: Final[deque[_Message]] = deque()
        self._sent_bytes = 0
        self._returned_bytes = 0
        self._returned_ms = 0
        self._round_trip_ms = 0
        self._late_end_bytes = 0

    @property
    def is_full(self) -> bool:
        """True if the next message must wait for credit. The last one may have exceeded the limit."""
        return self._sent_bytes - self._returned_bytes >= self.limit_bytes

    @property
    def has_late_records(self) -> bool:
        """True if a message that was sent with `is_late` is still in flight."""
        return self._returned_bytes < self._late_end_bytes

    def sent(self, size_bytes: int, now_ms: int, *, is_late: bool = False) -> None:
        """Notes a message with this many bytes of records. `is_late` says that writes have waited long for them."""
        if not size_bytes:
            return
        is_alone = not self._messages
        if is_alone:
            self._returned_ms = now_ms  # idle time says nothing about the rate
        is_single_batch = size_bytes > self.limit_bytes
        is_smallest = size_bytes <= LIMIT_BYTES_MIN or is_single_batch
        is_probe = (is_alone and is_smallest) or self.limit_bytes == LIMIT_BYTES_MIN
        self._sent_bytes += size_bytes
        self._messages.append(_Message(self._sent_bytes, now_ms, self._returned_bytes, self._returned_ms, is_probe))
        if is_late:
            self._late_end_bytes = self._sent_bytes

    def returned(self, credit_bytes: int, now_ms: int) -> None:
        """Notes that the follower has returned credit, which it does for whole messages and in their order."""
        if not credit_bytes:
            return
        self._returned_bytes = min(self._returned_bytes + credit_bytes, self._sent_bytes)
        self._returned_ms = now_ms
        while self._messages and self._messages[0].end_bytes <= self._returned_bytes:
            self._adjust_limit(self._messages.popleft(), now_ms)

    def _adjust_limit(self, message: _Message, now_ms: int) -> None:
        delay_ms = now_ms - message.sent_ms
        # Only a probe may raise the estimate, because other messages also wait in the queue that they cause. If the
        # round trip has grown, the limit falls until a message is a probe.
        if message.is_probe or delay_ms < self._round_trip_ms:
            self._round_trip_ms = delay_ms
        target_ms = self._round_trip_ms + QUEUE_MS
        arrived_bytes = message.end_bytes - message.returned_bytes
        measured_bytes = arrived_bytes * target_ms // max(1, now_ms - message.returned_ms)
        # A message that came through in time is no reason to lower the limit: there may have been little to send.
        lowest_bytes = min(self.limit_bytes, KEPT_BYTES_MAX) if delay_ms <= target_ms else LIMIT_BYTES_MIN
        self.limit_bytes = max(measured_bytes, lowest_bytes)
