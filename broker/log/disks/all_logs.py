"""The logs, and the records that were set aside, of all log directories as if these were one."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import override

from ....proto.errors import ResourceNotFoundError
from ....proto.identifiers import Offset, TopicIdPartition, TopicPartition
from ..folder.manager import LogManager
from ..folder.set_aside import Chunk, SetAside, SetAsideFolders, SetAsideReason
from ..partition_log import PartitionLog


class AllLogs(Mapping[TopicIdPartition, PartitionLog]):
    """Like a `LogTable`, for reading. No key and no name is in two directories."""

    def __init__(self, managers: Sequence[LogManager]) -> None:
        self._managers = managers

    @override
    def __getitem__(self, key: TopicIdPartition) -> PartitionLog:
        return self.manager_of(key).logs[key]

    @override
    def __iter__(self) -> Iterator[TopicIdPartition]:
        return chain.from_iterable(manager.logs for manager in self._managers)

    @override
    def __len__(self) -> int:
        return sum(len(manager.logs) for manager in self._managers)

    def manager_of(self, key: TopicIdPartition) -> LogManager:
        """Returns the directory that has this log.

        :raises KeyError: there is no such log.
        """
        for manager in self._managers:
            if key in manager.logs:
                return manager
        raise KeyError(key)

    def key_of(self, topic_partition: TopicPartition) -> TopicIdPartition | None:
        """Returns the key of the log with this name, if there is one."""
        for manager in self._managers:
            if (key := manager.logs.key_of(topic_partition)) is not None:
                return key
        return None

    def high_watermark(self, key: TopicIdPartition) -> Offset:
        """Returns the high watermark of a log; see `LogTable.high_watermark`."""
        return self.manager_of(key).logs.high_watermark(key)


class AllSetAside:
    """See `SetAsideFolders`, also for the errors. Records are set aside in the directory of their log, and each
    directory has its own bound. Those in a failed directory are out of reach.
    """

    def __init__(self, managers: Sequence[LogManager]) -> None:
        self._managers = managers

    def watch_drops(self, on_dropped: Callable[[SetAside, bool], None]) -> None:
        for manager in self._managers:
            manager.set_aside_folders.watch_drops(on_dropped)

    async def entries(self) -> list[SetAside]:
        """Returns the set-aside folders of all working directories, the oldest first."""
        entries = [entry for folders in self._working() for entry in await folders.entries()]
        return sorted(entries, key=lambda entry: (entry.time_ms, entry.name))

    def may_keep(self, log: PartitionLog) -> bool:
        return self._beside(log).may_keep(log)

    async def trim(self) -> None:
        for folders in self._working():
            await folders.trim()

    async def copy(self, log: PartitionLog, first: Offset, end: Offset, reason: SetAsideReason) -> SetAside:
        return await self._beside(log).copy(log, first, end, reason)

    async def read(self, topic_partition: TopicPartition, unique: str, segment: int, position: int) -> Chunk:
        for folders in self._working():
            with suppress(ResourceNotFoundError):
                return await folders.read(topic_partition, unique, segment, position)
        raise ResourceNotFoundError("this broker has set no such records aside")

    async def drop(self, topic_partition: TopicPartition, unique: str) -> None:
        for folders in self._working():
            with suppress(ResourceNotFoundError):
                return await folders.drop(topic_partition, unique)
        raise ResourceNotFoundError("this broker has set no such records aside")

    def _working(self) -> list[SetAsideFolders]:
        return [manager.set_aside_folders for manager in self._managers if manager.failure is None]

    def _beside(self, log: PartitionLog) -> SetAsideFolders:
        return next(manager.set_aside_folders for manager in self._managers if manager.disk.gauge is log.disk)
