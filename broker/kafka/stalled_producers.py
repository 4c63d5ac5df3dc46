"""Wakes producers of librdkafka that wait for a group coordinator which they have dropped (its issues 5456 and 5511).

Such a producer remembers the broker that coordinates its consumer's group. It drops a broker that is missing from the
metadata, and all brokers when it has reached none, but not that memory. After its next AddOffsetsToTxn it then sends
nothing more, whatever its time-out. It looks for the coordinator only when a connection opens or closes.

So the transaction coordinator closes the connection if no EndTxn follows. It cannot see whether the offsets have
arrived, so it does that only in the first transaction after a change of coordinators or a new connection. A producer
that is merely slow then connects again once, and its transaction goes on.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from ...cluster.image import MetadataImage
from ...cluster.topic_names import OFFSETS_TOPIC

SILENCE_SECONDS: Final = 2.0
"""Longer than the second that librdkafka leaves between two searches: it would ignore an earlier close."""
WOKEN_MAX: Final = 1_000
_UNKNOWN: Final = -1
"""Differs from every number of elections."""


class Closable(Protocol):
    """What is needed of a connection."""

    def is_idle(self) -> bool: ...

    def close(self, reason: str) -> None: ...


class Timer(Protocol):
    def cancel(self) -> None: ...


class _Silence(NamedTuple):
    """The state of a producer after its AddOffsetsToTxn."""

    connection_id: int
    transactional_id: str
    elections_before: int  # at the one before, since when the producer may know the group's coordinator
    image: Callable[[], MetadataImage]


def _call_later(seconds: float, callback: Callable[[], None]) -> Timer:
    return asyncio.get_running_loop().call_later(seconds, callback)


class StalledProducers:
    """One for all connections of a broker. Lives on one event loop."""

    def __init__(self, call_later: Callable[[float, Callable[[], None]], Timer] = _call_later) -> None:
        self._call_later = call_later
        self._connections: dict[int, Closable] = {}
        self._timers: dict[int, Timer] = {}
        # The number of elections at a connection's last AddOffsetsToTxn; None: its producer knows no coordinator yet.
        self._elections: dict[int, int | None] = {}
        # The same by transactional id, for the connection after one that was closed here. Or that would be closed, too.
        self._woken: dict[str, int] = {}

    def opened(self, connection_id: int, connection: Closable) -> None:
        self._connections[connection_id] = connection

    def closed(self, connection_id: int) -> None:
        self.went_on(connection_id)
        self._connections.pop(connection_id, None)
        self._elections.pop(connection_id, None)

    def started(self, connection_id: int) -> None:
        """Notes that a new producer has asked for its producer id."""
        self._elections[connection_id] = None

    def added_offsets(self, connection_id: int, transactional_id: str, image: Callable[[], MetadataImage]) -> None:
        """Notes that AddOffsetsToTxn has succeeded, so that the producer now turns to the group's coordinator."""
        self.went_on(connection_id)
        if connection_id not in self._connections:
            return
        known = self._elections.get(connection_id, self._woken.pop(transactional_id, _UNKNOWN))
        elections = self._elections[connection_id] = _elections_of_coordinators(image())
        # Compared only at the end of the silence: the producer may hear of a change before this broker does.
        self._watch(_Silence(connection_id, transactional_id, elections if known is None else known, image))

    def went_on(self, connection_id: int) -> None:
        """Notes that the producer is not waiting for a group coordinator."""
        timer = self._timers.pop(connection_id, None)
        if timer is not None:
            timer.cancel()

    def _watch(self, silence: _Silence) -> None:
        self._timers[silence.connection_id] = self._call_later(SILENCE_SECONDS, partial(self._maybe_wake, silence))

    def _maybe_wake(self, silence: _Silence) -> None:
        connection = self._connections[silence.connection_id]
        elections = _elections_of_coordinators(silence.image())
        if elections == silence.elections_before:
            return
        if not connection.is_idle():  # it may be waiting for this broker
            self._watch(silence)
            return
        if len(self._woken) >= WOKEN_MAX:
            del self._woken[next(iter(self._woken))]
        self._woken[silence.transactional_id] = elections
        connection.close("its producer may be waiting for a former group coordinator")


def _elections_of_coordinators(image: MetadataImage) -> int:
    """Grows whenever the coordinator of some group leaves, even if it comes back."""
    topic = image.topics.get(OFFSETS_TOPIC)
    return 0 if topic is None else sum(partition.leader_epoch for partition in topic.partitions)
