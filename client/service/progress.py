"""Measures how long a service has been unable to commit what it has read, for health checks."""

from __future__ import annotations

from collections.abc import Iterable

from ...proto.identifiers import TopicPartition
from ..consume.consumer_core import ConsumerCore
from ..consume.group.offset_messages import Offsets


class Progress:
    """The service reports its reads and commits. Any thread can call `stalled_seconds`."""

    def __init__(self, core: ConsumerCore) -> None:
        self._positions = core.positions
        self._clock = core.cluster.clock
        self._waiting_since_ms: dict[TopicPartition, int] = {}

    def read(self, partitions: Iterable[TopicPartition]) -> None:
        """Notes that records of these partitions were read, perhaps again."""
        for partition in partitions:
            self._waiting_since_ms.setdefault(partition, self._clock.monotonic_ms())

    def committed(self, offsets: Offsets) -> None:
        """Notes a commit. The time starts again for partitions that have further records in progress."""
        for partition in offsets:
            position = self._positions.get(partition)
            if position is not None and position.is_uncommitted:
                self._waiting_since_ms[partition] = self._clock.monotonic_ms()
            else:
                self._waiting_since_ms.pop(partition, None)

    def forget_unassigned(self) -> None:
        """Forgets the partitions that the consumer does not have. Call it only between rebalances."""
        for partition in self._waiting_since_ms.keys() - self._positions.keys():
            del self._waiting_since_ms[partition]

    def stalled_seconds(self) -> float:
        """Returns the longest time for which a partition with records in progress has had no commit."""
        now_ms = self._clock.monotonic_ms()
        return (now_ms - min(self._waiting_since_ms.copy().values(), default=now_ms)) / 1000
