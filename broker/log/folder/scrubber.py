"""Scrubs all logs of a broker in the background, slowly, whether it leads them or follows (rule 39).

A round goes through the logs in the order of their names. A small file says how far it has come, so a broker that is
often restarted still gets through all of its data. After a round the scrub rests nine times as long as the round took,
within bounds: a broker with little data checks it often, and one with much data is not busy all the time.
"""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import aclosing, suppress
from typing import Final

from ....base.background import keep_running, report_failure
from ....base.clock import Clock
from ....base.shielding import to_the_end
from ....node.process.file_system import FileSystem, read_file, remove_if_present, write_file_atomically
from ....proto.errors import KafkaStorageError
from ..log_table import LogTable
from ..partition_log import PartitionLog
from ..upkeep.scrub import scrub_steps
from .config import LogManagerConfig

logger = logging.getLogger(__name__)

SCRUB_CHECKPOINT: Final = "scrub-checkpoint"
"""Topic, partition and offset. It needs no checksum: a wrong one only changes where one round begins."""
_REST_MS_MIN: Final = 20_000
_REST_FACTOR: Final = 9
_CHECKPOINT_MS: Final = 30_000
_FILE_CHECK_MS: Final = 10_000
_FILES_AT_ONCE: Final = 200
"""About this many files are looked at in `_FILE_CHECK_MS`, so that an idle broker with many logs stays idle."""

type _Place = tuple[str, int, int]
_BEGINNING: Final[_Place] = ("", 0, 0)


class LogScrubber:
    """Started and stopped by the log manager, on its event loop."""

    def __init__(
        self, logs: LogTable, config: LogManagerConfig, clock: Clock, file_system: FileSystem, folder: str
    ) -> None:
        self._logs = logs
        self._config = config
        self._clock = clock
        self._file_system = file_system
        self._path = f"{folder}/{SCRUB_CHECKPOINT}"
        self._tasks: list[asyncio.Task[None]] = []
        self._saved_ms = 0
        self.checked_bytes = 0  # since the start

    def start(self) -> None:
        """Starts the work on the running loop."""
        if self._config.scrub_bytes_per_second:
            self._tasks = [
                keep_running(self._scrub, name="log-scrub"),
                keep_running(self._watch_files, name="log-file-check"),
            ]

    async def stop(self) -> None:
        """Ends the work. Returns when no thread reads any more."""
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _scrub(self) -> None:
        took_ms = 0
        while True:
            await asyncio.sleep(min(max(_REST_MS_MIN, _REST_FACTOR * took_ms), self._config.scrub_interval_ms) / 1000)
            began_ms = self._saved_ms = self._clock.monotonic_ms()
            topic, partition, offset = self._read_place()
            for log in self._logs_by_name():
                if log.topic_partition >= (topic, partition) and log.log_start_offset < log.log_end_offset:
                    await self._scrub_log(log, offset if log.topic_partition == (topic, partition) else 0)
            with suppress(OSError):  # then the next round is a short one
                remove_if_present(self._file_system, self._path)
            took_ms = self._clock.monotonic_ms() - began_ms

    def _logs_by_name(self) -> Iterator[PartitionLog]:
        """Yields the logs that exist now and still do at their turn. A round can take hours, so it holds only names."""
        for name in sorted(log.topic_partition for log in self._logs.values()):
            if (key := self._logs.key_of(name)) is not None:
                yield self._logs[key]

    async def _scrub_log(self, log: PartitionLog, offset: int) -> None:
        try:
            async with aclosing(scrub_steps(log, offset)) as steps:
                async for step in steps:
                    self.checked_bytes += step.size_bytes
                    await asyncio.sleep(step.weight / self._config.scrub_bytes_per_second)
                    if self._clock.monotonic_ms() - self._saved_ms >= _CHECKPOINT_MS:
                        await self._write_place((*log.topic_partition, step.next_offset))
        except KafkaStorageError as error:
            logger.warning("log_scrub_failed partition=%s error=%s", log.topic_partition, error)
        except Exception as error:  # noqa: BLE001 - the other logs are still checked
            report_failure(error, name="log-scrub", subject=log.topic_partition)

    def _read_place(self) -> _Place:
        try:
            topic, partition, offset = read_file(self._file_system, self._path).decode("ascii").split()
            return topic, int(partition), int(offset)
        except OSError, ValueError:
            return _BEGINNING

    async def _write_place(self, place: _Place) -> None:
        self._saved_ms = self._clock.monotonic_ms()
        data = " ".join(map(str, place)).encode() + b"\n"
        try:
            await to_the_end(asyncio.to_thread(write_file_atomically, self._file_system, self._path, data, sync=False))
        except OSError as error:
            logger.debug("scrub_checkpoint_not_written path=%s error=%s", self._path, error)

    async def _watch_files(self) -> None:
        """Finds deleted files soon: while the broker has one open, it can still write it again."""
        while True:
            await asyncio.sleep(_FILE_CHECK_MS / 1000)
            count = 0
            for log in tuple(self._logs.values()):
                if count >= _FILES_AT_ONCE:
                    await asyncio.sleep(_FILE_CHECK_MS / 1000)
                    count = 0
                if log.closed or log.failure is not None:
                    continue
                count += log.segment_count
                try:
                    log.lost_files.check()
                except OSError as error:
                    logger.warning("log_scrub_failed partition=%s error=%s", log.topic_partition, error)
