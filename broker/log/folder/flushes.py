"""Begins the flushes that the logs of one directory ask for."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from functools import partial
from typing import Final

from ....proto.errors import KafkaStorageError
from ..partition_log import PartitionLog

logger = logging.getLogger(__name__)

RUNNING_MAX: Final = 256
"""Each flush keeps a file open. The other logs wait for their turn, and their flushes then cover more records."""
_AGAIN_SECONDS: Final = 1.0
"""The pause after a flush that lacked a file descriptor, or space for an index."""


class Flushes:
    """One per log directory, on its event loop. It does nothing before `start` and after `stop`."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._taken: set[PartitionLog] = set()  # waiting, running, or pausing after an error
        self._waiting: deque[PartitionLog] = deque()
        self._running = 0
        self._is_begin_due = False
        self._all_ended = asyncio.Event()

    def start(self) -> None:
        self._loop = asyncio.get_running_loop()

    async def stop(self) -> None:
        """Returns when the running flushes have ended."""
        self._loop = None
        self._waiting.clear()
        self._taken.clear()
        if self._running:
            await self._all_ended.wait()

    def add(self, log: PartitionLog) -> None:
        """Flushes a log for as long as a flush is due.

        It begins in the next turn of the event loop, so that the other appends of this turn share the sync.
        """
        if log not in self._taken and self._loop is not None:
            self._taken.add(log)
            self._waiting.append(log)
            self._begin_soon()

    def _begin_soon(self) -> None:
        if not self._is_begin_due and self._loop is not None:
            self._is_begin_due = True
            self._loop.call_soon(self._begin)

    def _begin(self) -> None:
        self._is_begin_due = False
        for _ in range(min(len(self._waiting), RUNNING_MAX - self._running)):
            log = self._waiting.popleft()
            self._running += 1
            log.begin_due_flush(partial(self._ended, log))

    def _ended(self, log: PartitionLog, error: KafkaStorageError | None) -> None:
        self._running -= 1
        if self._loop is None:
            if not self._running:
                self._all_ended.set()
            return
        if error is None or log.failure is not None:  # a log that has failed has reported that itself
            self._look_again(log)
        else:
            logger.warning("flush_delayed partition=%s error=%s", log.topic_partition, error)
            self._loop.call_later(_AGAIN_SECONDS, self._look_again, log)
        if self._waiting:
            self._begin_soon()

    def _look_again(self, log: PartitionLog) -> None:
        self._taken.discard(log)
        if log.flush_due and not log.closed and log.failure is None:
            self.add(log)
