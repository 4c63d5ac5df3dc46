"""The logs of one directory, and what its background work learns from their replicas and tells them."""

from collections.abc import Awaitable, Callable, ItemsView, Iterable, Iterator, Mapping, ValuesView
from typing import Final, NamedTuple, override

from ...proto.identifiers import Offset, TopicIdPartition, TopicPartition
from .checkpoints.high_watermarks import HighWatermarks
from .partition_log import PartitionLog
from .storage.compaction_progress import NO_LIMIT
from .storage.log_events import LogEvent


class ReplicaLimits(NamedTuple):
    """What a replica allows the upkeep of its log. The defaults allow nothing."""

    removable_below: int = 0  # all replicas are compacted up to here, so tombstones and markers may go (rule 41)
    is_being_repaired: bool = False  # until a repair has done its last write


UNREPLICATED: Final = ReplicaLimits(removable_below=NO_LIMIT)
"""For the logs of a directory that no broker serves."""

type LimitsOf = Callable[[TopicIdPartition], ReplicaLimits]
type PassedBelow = Callable[[TopicIdPartition, int], Awaitable[int]]
"""Returns the lowest offset of the groups that have committed in the given last milliseconds, or 0 if unknown."""
type FinishedBelow = Callable[[TopicIdPartition], Awaitable[int]]
"""Returns the offset below which all queues have finished their jobs, or 0 if unknown."""
type OnEvent = Callable[[TopicIdPartition, LogEvent], None]


def key_of_log(log: PartitionLog) -> TopicIdPartition:
    """Returns the key that a log has in a table."""
    return log.checkpointed.key


class LogTable(Mapping[TopicIdPartition, PartitionLog]):
    """Logs by the id of their topic. There is one log per name, too: the name is that of its folder."""

    def __init__(self, high_watermarks: HighWatermarks) -> None:
        self._logs: dict[TopicIdPartition, PartitionLog] = {}
        self._keys: dict[TopicPartition, TopicIdPartition] = {}
        self.high_watermarks: Final = high_watermarks
        self._limits_of: LimitsOf | None = None
        self._on_event: OnEvent | None = None
        self._passed_below: PassedBelow | None = None
        self._finished_below: FinishedBelow | None = None

    def attach_replicas(
        self,
        limits_of: LimitsOf | None,
        on_event: OnEvent | None,
        passed_below: PassedBelow | None = None,
        finished_below: FinishedBelow | None = None,
    ) -> None:
        """Connects the logs to their replicas."""
        self._limits_of = limits_of
        self._on_event = on_event
        self._passed_below = passed_below
        self._finished_below = finished_below

    @override
    def __getitem__(self, key: TopicIdPartition) -> PartitionLog:
        return self._logs[key]

    @override
    def __contains__(self, key: object) -> bool:
        return key in self._logs

    @override
    def __iter__(self) -> Iterator[TopicIdPartition]:
        return iter(self._logs)

    @override
    def __len__(self) -> int:
        return len(self._logs)

    @override
    def values(self) -> ValuesView[PartitionLog]:
        return self._logs.values()

    @override
    def items(self) -> ItemsView[TopicIdPartition, PartitionLog]:
        return self._logs.items()

    def key_of(self, topic_partition: TopicPartition) -> TopicIdPartition | None:
        """Returns the key of the log with this name, if there is one."""
        return self._keys.get(topic_partition)

    def named(self, names: Iterable[TopicPartition]) -> list[PartitionLog]:
        """Returns the logs with these names, except those that are gone."""
        return [self._logs[self._keys[name]] for name in names if name in self._keys]

    def add(self, log: PartitionLog) -> None:
        """Adds a log that was loaded or created."""
        key = key_of_log(log)
        self._logs[key] = log
        self._keys[log.topic_partition] = key

    def remove(self, key: TopicIdPartition) -> PartitionLog:
        """Removes and returns a log whose folder has another name now."""
        log = self._logs.pop(key)
        del self._keys[log.topic_partition]
        return log

    def high_watermark(self, key: TopicIdPartition) -> Offset:
        """Returns the high watermark of a log; see `HighWatermarks`."""
        return self.high_watermarks.of(self._logs[key].checkpointed)

    def limits(self, log: PartitionLog) -> ReplicaLimits:
        """Returns what the replica of this log allows now."""
        return UNREPLICATED if self._limits_of is None else self._limits_of(key_of_log(log))

    async def passed_below(self, log: PartitionLog, hold_ms: int) -> int:
        """Returns the offset below which the groups have read the tombstones of this log; see `PassedBelow`."""
        return NO_LIMIT if self._passed_below is None else await self._passed_below(key_of_log(log), hold_ms)

    async def finished_below(self, log: PartitionLog) -> int:
        """Returns the offset below which no queue needs the retries in this log; see `FinishedBelow`."""
        return 0 if self._finished_below is None else await self._finished_below(key_of_log(log))

    def report(self, log: PartitionLog, event: LogEvent) -> None:
        """Tells the replica of this log what has happened to it."""
        if self._on_event is not None and not log.closed:
            self._on_event(key_of_log(log), event)
