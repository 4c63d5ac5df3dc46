"""Decides when each follower of this broker fetches. `streams/fetchers.py` holds the streams."""

import asyncio
from typing import Final

from ...transport.cancellation import end_tasks
from ..log.disks.log_dirs import LogDirs
from ..log.upkeep.log_tasks import start_log_task
from .leader_replica import PartitionKey
from .partition import Partition
from .partitions import Partitions
from .streams.fetchers import Fetchers


class Following:
    """One per broker."""

    def __init__(self, partitions: Partitions, log_dirs: LogDirs, fetchers: Fetchers) -> None:
        self._partitions = partitions
        self._log_dirs = log_dirs
        self.fetchers: Final = fetchers
        self._checkpoint_waits: dict[Partition, asyncio.Task[None]] = {}  # these fetch again afterwards
        self._fetchers_renewed = 0

    def fetch_again(self, partition: Partition) -> None:
        """Makes a follower send its position again, if it is fetching."""
        if partition.may_fetch and partition not in self._checkpoint_waits:
            self.fetch(partition)

    def checkpoint_first(self, partition: Partition) -> None:
        """Stops fetching until the checkpoints of this follower's log directory have been written."""
        self.fetchers.unfollow(partition)
        if partition not in self._checkpoint_waits:
            work = self._checkpoint_and_fetch(partition, self._fetchers_renewed)
            self._checkpoint_waits[partition] = start_log_task(partition.log, work, name="checkpoint-first")

    async def _checkpoint_and_fetch(self, partition: Partition, renewed: int) -> None:
        """Has the checkpoints of a follower's log directory written, and then lets it fetch again.

        `renewed` is the value of `_fetchers_renewed` at the time when that was requested.
        """
        try:
            await self._log_dirs.checkpoint_of(partition.log)
        finally:
            del self._checkpoint_waits[partition]
        if partition.may_fetch and not partition.log.closed:
            self.fetch(partition)
            if renewed != self._fetchers_renewed:  # its leader's fetcher may have been stopped for lack of partitions
                async with self._partitions.changes:
                    await self.renew_fetchers()

    def fetch(self, partition: Partition) -> None:
        """Begins to fetch from the partition's leader, if there is one, as soon as the log allows."""
        if partition.log.failure is not None:
            # A replica that fetches at the log end would be taken back into the ISR.
            self.fetchers.unfollow(partition)
        else:
            self.fetchers.follow(partition)

    def ask_again(self, key: PartitionKey) -> None:
        """Works like `fetch_again`, unless the replica is gone."""
        if (partition := self._partitions.by_key.get(key)) is not None:
            self.fetch_again(partition)

    async def renew_fetchers(self) -> None:
        """Starts and stops fetchers for the current leaders. Hold `Partitions.changes`."""
        self._fetchers_renewed += 1
        await self.fetchers.metadata_changed(self._partitions.image)

    async def shutdown(self) -> None:
        """Stops all fetching."""
        await end_tasks(*self._checkpoint_waits.values())
        await self.fetchers.shutdown()
