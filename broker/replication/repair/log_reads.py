"""Scans a replica for damage before another replica discards its log, which a repair might need (rule 39).

That is before a move ends (`move_checks.py`), and before a follower copies the log again (`coordinated_compaction.py`).
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from ....base.background import keep_running
from ....proto.errors import KafkaStorageError
from ....transport.cancellation import end_tasks
from ...log.partition_log import PartitionLog
from ...log.upkeep.scrub import scrub_log
from ...log.views.wrong_files import look_for_wrong_files

logger = logging.getLogger(__name__)

READ_AGAIN_SECONDS: Final = 5.0
_READS_AT_ONCE: Final = 2


class LogReads:
    """One per broker. The reads go at full speed, and few at a time."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(_READS_AT_ONCE)
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_stopped = False

    def start(self, log: PartitionLog) -> asyncio.Task[None] | None:
        """Returns a task that ends when the log has been read, or is closed; None if the broker is stopping."""
        if self._is_stopped:
            return None
        task = keep_running(partial(self._read_until_done, log), name="log-read", subject=log.topic_partition)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def shutdown(self) -> None:
        """Ends the work. Returns when no thread reads any more."""
        self._is_stopped = True
        await end_tasks(*self._tasks)

    async def read(self, log: PartitionLog, is_needed: Callable[[], bool]) -> bool:
        """Reads the log to find its damage, if that is still needed when its turn comes. False if it was not read."""
        async with self._slots:
            if not is_needed():
                return False
            logger.info("log_is_read partition=%s bytes=%d", log.topic_partition, log.size_bytes)
            try:
                await scrub_log(log)
            except KafkaStorageError as error:
                logger.warning("log_scrub_failed partition=%s error=%s", log.topic_partition, error)
                return False
        return log.failure is None

    async def _read_until_done(self, log: PartitionLog) -> None:
        while not log.closed:
            if await self.read(log, lambda: not log.closed) and check_files(log):
                return
            await asyncio.sleep(READ_AGAIN_SECONDS)


def check_files(log: PartitionLog) -> bool:
    """Looks for files that were deleted or replaced after the log wrote or read them. False if it could not."""
    if log.closed:
        return False
    try:
        look_for_wrong_files(log)
    except OSError as error:
        logger.warning("log_scrub_failed partition=%s error=%s", log.topic_partition, error)
        return False
    return True
