"""Measures how long a service has been unable to commit what it has read, for health checks."""

from collections.abc import Iterable
from typing import NamedTuple

from ...proto.identifiers import TopicPartition
from ..consume.consumer_core import ConsumerCore
from ..consume.group.offset_messages import Offsets


class _Wait(NamedTuple):
    since_ms: int
    committed_offset: int | None  # of the partition, at that time


class Progress:
    """The service reports its reads and commits. Any thread can call `stalled_seconds`."""

    def __init__(self, core: ConsumerCore) -> None:
        self._positions = core.positions
        self._clock = core.cluster.clock
        self._waits: dict[TopicPartition, _Wait] = {}

    def read(self, partitions: Iterable[TopicPartition]) -> None:
        """Notes that records of these partitions were read, perhaps again."""
        for partition in partitions:
            wait = self._waits.get(partition)
            if wait is None or self._is_over(partition, wait):
                self._begin_wait(partition)

    def committed(self, offsets: Offsets) -> None:
        """Notes a commit. The time starts again for partitions that have further records in progress."""
        for partition in offsets:
            position = self._positions.get(partition)
            if position is not None and position.is_uncommitted:
                self._begin_wait(partition)
            else:
                self._waits.pop(partition, None)

    def forget_unassigned(self) -> None:
        """Forgets the partitions that the consumer does not have. Call it only between rebalances."""
        for partition in self._waits.keys() - self._positions.keys():
            del self._waits[partition]

    def stalled_seconds(self) -> float:
        """Returns the longest time for which a partition with records in progress has had no commit."""
        now_ms = self._clock.monotonic_ms()
        waits = (wait for partition, wait in self._waits.copy().items() if not self._is_over(partition, wait))
        return (now_ms - min((wait.since_ms for wait in waits), default=now_ms)) / 1000

    def _begin_wait(self, partition: TopicPartition) -> None:
        self._waits[partition] = _Wait(self._clock.monotonic_ms(), self._committed_offset(partition))

    def _is_over(self, partition: TopicPartition, wait: _Wait) -> bool:
        """Returns True after a commit that was not reported: that of another member, or one that had timed out."""
        return self._committed_offset(partition) not in (None, wait.committed_offset)

    def _committed_offset(self, partition: TopicPartition) -> int | None:
        position = self._positions.get(partition)
        checkpoint = None if position is None else position.checkpoint
        return None if checkpoint is None else checkpoint.offset
