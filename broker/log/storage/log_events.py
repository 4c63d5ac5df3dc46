"""What has happened to the logs of one directory. Logs leave notes here, and call nobody.

The background work takes the names of the logs that have changed, so an idle log costs nothing. A failure or new damage
is delivered in the next iteration of the event loop, when the operation that has met it is over.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from ....proto.identifiers import TopicPartition


@dataclass(frozen=True, slots=True)
class LogFailed:
    """The log takes no more records."""


@dataclass(frozen=True, slots=True)
class DamageFound:
    """The log has new damage."""


@dataclass(frozen=True, slots=True)
class LogCompacted:
    """A compaction has ended."""

    withheld_below: int  # it had to keep records below this offset for other replicas; 0 if none


type LogEvent = LogFailed | DamageFound | LogCompacted


class LogEvents:
    """One per log directory. Its dictionaries are ordered sets."""

    def __init__(self) -> None:
        self._uncheckpointed: dict[TopicPartition, None] = {}
        self.untended: dict[TopicPartition, None] = {}
        """The logs that `take_untended` would return."""
        self.flushed_by_time: dict[TopicPartition, None] = {}
        """The logs whose topics have set flush.ms."""
        self._receiver: Callable[[TopicPartition, LogEvent], None] | None = None

    def deliver_to(self, receiver: Callable[[TopicPartition, LogEvent], None] | None) -> None:
        """Passes events to `receiver` from now on. Without one, they are dropped."""
        self._receiver = receiver

    def post(self, name: TopicPartition, event: LogEvent) -> None:
        """Has an event delivered. If there is a receiver, call this on the event loop."""
        if self._receiver is not None:
            asyncio.get_running_loop().call_soon(self._deliver, name, event)

    def _deliver(self, name: TopicPartition, event: LogEvent) -> None:
        if self._receiver is not None:
            self._receiver(name, event)

    def changed(self, name: TopicPartition) -> None:
        """Has the checkpointer and the housekeeping visit this log."""
        self._uncheckpointed[name] = None
        self.untended[name] = None

    def configured(self, name: TopicPartition, *, flushes_by_time: bool) -> None:
        """Notes whether the topic of this log has set flush.ms."""
        if flushes_by_time:
            self.flushed_by_time[name] = None
        else:
            self.flushed_by_time.pop(name, None)

    def forget(self, name: TopicPartition) -> None:
        """Forgets a log that has left the directory."""
        for names in (self._uncheckpointed, self.untended, self.flushed_by_time):
            names.pop(name, None)

    def take_uncheckpointed(self) -> dict[TopicPartition, None]:
        """Returns the logs that have changed since the last call. The checkpointer calls this."""
        names, self._uncheckpointed = self._uncheckpointed, {}
        return names

    def take_untended(self) -> dict[TopicPartition, None]:
        """Returns the logs that have changed since the last call. The housekeeping calls this."""
        names, self.untended = self.untended, {}
        return names
