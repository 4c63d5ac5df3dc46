"""Moves logs between the directories of a broker, one at a time, while they are in use (KIP-113, rule 46).

    step                                                          what a start finds after a crash
    1. the files are copied to `<name>.<topic id>-future`         the log, and that folder: the move begins again
    2. the rest is copied; from here on, nothing else runs        the same
    3. the copy gets the name of the log, and that is synced      two logs with the same records (`opening.py`)
    4. the old folder is renamed for deletion, and that is synced the new log; its checkpoint follows it
    5. the log goes on with the new files

Nothing is appended between 2 and 5. So no disk ever has a log that lacks acknowledged records, whichever of the two is
missing at the next start. The replica keeps its role and its state, and clients notice only the pause.

Compaction pauses while a log is copied, and a damaged log waits for its repair.
"""

import asyncio
import errno
import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from ....base.shielding import to_the_end
from ....cluster.config_key import LONG_MAX
from ....node.process.time_slice import next_turn
from ....proto.errors import ErrorCode, KafkaStorageError
from ....proto.identifiers import TopicIdPartition
from ..errors import lacks_descriptors
from ..folder.manager import LogManager
from ..formats.folder_names import future_name
from ..partition_log import PartitionLog
from ..upkeep.deleted_front import bytes_on_disk
from ..upkeep.scrub import check_identities, scrub_log
from .log_copy import CHUNK_BYTES, LogCopy, Part

logger = logging.getLogger(__name__)

_REST_BYTES_MAX: Final = 32 << 20
"""The most that is copied while everything waits. It takes several rounds until more than one chunk is accepted."""
_LOOK_AGAIN_SECONDS: Final = 0.2


class FutureLog(NamedTuple):
    """A log that is on its way to a directory."""

    log: PartitionLog
    size_bytes: int  # copied so far
    offset_lag: int  # an estimate from the sizes; at least 1


@dataclass(eq=False)
class _Move:
    key: TopicIdPartition
    log: PartitionLog
    source: LogManager
    target: LogManager
    copy: LogCopy | None = None

    @property
    def directory(self) -> str:
        return f"{self.target.folder}/{future_name(self.log.topic_partition, self.key.topic_id)}"


class LogMover:
    """One per broker. `run` is its task."""

    def __init__(self, managers: Sequence[LogManager], on_error: Callable[[LogManager], None]) -> None:
        """Takes up the moves that the last process has left. `on_error` is told of disks that may have failed."""
        self._on_error = on_error
        self._moves: dict[TopicIdPartition, _Move] = {}
        self._wake = asyncio.Event()
        self.bytes_per_second = LONG_MAX
        for target in managers:
            for key, path in target.future_folders.items():
                source = next((manager for manager in managers if key in manager.logs and manager is not target), None)
                if source is None or self.move(key, source, target) is not ErrorCode.NONE:
                    target.discard_folder(path)

    def set_rate(self, bytes_per_second: int) -> None:
        """Limits how fast logs are copied, beginning within a second."""
        self.bytes_per_second = bytes_per_second

    def move(self, key: TopicIdPartition, source: LogManager, target: LogManager) -> ErrorCode:
        """Starts to move a log, and cancels any earlier move of it. If `target` is `source`, it stays."""
        move = _Move(key, source.logs[key], source, target)
        gauge = target.disk.gauge
        earlier = self._moves.get(key)
        if earlier is not None and earlier.target is target and earlier.log is move.log:
            return ErrorCode.NONE
        lacks_space = gauge.is_full or gauge.free_bytes - bytes_on_disk(move.log) < gauge.reserve_bytes
        if move.log.failure is not None or (lacks_space and target is not source):
            return ErrorCode.KAFKA_STORAGE_ERROR
        if earlier is not None:
            self._end(earlier, "it was cancelled")
        if target is not source:
            try:
                target.file_system.make_folder(move.directory)  # so that the next process knows of the move
            except OSError as error:
                logger.error("log_move_failed partition=%s error=%s", move.log.topic_partition, error)
                self._on_error(target)
                return ErrorCode.KAFKA_STORAGE_ERROR
            logger.info("log_move_began partition=%s to=%s", move.log.topic_partition, target.folder)
            self._moves[key] = move
            self._wake.set()
        return ErrorCode.NONE

    def future_logs(self, target: LogManager) -> Iterator[FutureLog]:
        """Returns the logs that are being moved to this directory, or wait for that."""
        for move in self._moves.values():
            if move.target is target and not move.log.closed:
                log = move.log
                copied = 0 if move.copy is None else move.copy.size_bytes
                left = (log.log_end_offset - log.log_start_offset) * (1 - copied / max(log.size_bytes, 1))
                yield FutureLog(log, 0 if move.copy is None else move.copy.bytes_on_disk, max(round(left), 1))

    async def run(self) -> None:
        """Works until cancelled."""
        while True:
            self._wake.clear()
            for move in tuple(self._moves.values()):
                await self._attempt(move)
                await next_turn()
            await (asyncio.sleep(_LOOK_AGAIN_SECONDS) if self._moves else self._wake.wait())

    def _end(self, move: _Move, reason: str) -> None:
        if self._moves.get(move.key) is move:
            logger.warning("log_not_moved partition=%s reason=%s", move.log.topic_partition, reason)
            del self._moves[move.key]
            move.target.discard_folder(move.directory)

    def _may_go_on(self, move: _Move) -> bool:
        if move.log.closed or move.source.is_being_deleted(move.key):
            self._end(move, "the log was removed")
        elif (failure := move.log.failure or move.target.failure) is not None:
            self._end(move, failure)
        elif move.target.disk.gauge.is_full:
            self._end(move, f"the disk of {move.target.folder} is full")
        is_void = move.copy is not None and move.copy.has_changed
        is_damaged = bool(move.log.damage) or move.source.logs.limits(move.log).is_being_repaired
        return self._moves.get(move.key) is move and not is_void and not is_damaged

    async def _attempt(self, move: _Move) -> None:
        if not self._may_go_on(move):
            return
        log = move.log
        try:
            log.storage.set_moving(True)
            await move.source.cleaner.leave_alone(log)
            if self._may_go_on(move):
                move.copy = LogCopy(move.target.file_system, log, move.directory)
                await self._copy(move, move.copy)
        except (OSError, KafkaStorageError) as error:
            await self._failed(move, error)
        finally:
            log.storage.set_moving(False)
            move.copy = None

    async def _failed(self, move: _Move, error: Exception) -> None:
        """Handles an error during a move. A bad sector in the log is repaired, and then the move goes on."""
        if isinstance(error, OSError) and error.errno == errno.EIO and self._may_go_on(move):
            try:
                await scrub_log(move.log)
            except KafkaStorageError as second:
                error = second
        if self._may_go_on(move) and not lacks_descriptors(error):
            self._end(move, str(error))
            self._on_error(move.source)
            self._on_error(move.target)

    async def _copy(self, move: _Move, copy: LogCopy) -> None:
        """Returns when the log has moved, or this attempt is void."""
        rest_bytes_max = CHUNK_BYTES
        missed = None
        while self._may_go_on(move):
            try:
                await self._copy_round(move, copy, copy.plan())
            except FileNotFoundError as error:  # retention may have deleted it, and then the next plan leaves it out
                if error.filename == missed:
                    raise
                missed = error.filename
                move.log.lost_files.notice()
                continue
            try:
                await move.source.syncer.pause(move.log.unsynced)  # their threads use the old paths
                if self._may_go_on(move) and self._finish(move, copy, rest_bytes_max):
                    return
            finally:
                move.source.syncer.resume(move.log.unsynced)
            rest_bytes_max = min(2 * rest_bytes_max, _REST_BYTES_MAX)

    async def _copy_round(self, move: _Move, copy: LogCopy, parts: list[Part]) -> None:
        steps = copy.steps(parts)
        while self._may_go_on(move):
            size = await to_the_end(asyncio.to_thread(next, steps, None))
            if size is None:
                return
            move.target.disk.gauge.note_written(size)
            while size > 0 and self.bytes_per_second < LONG_MAX and self._may_go_on(move):
                paid = min(size, max(self.bytes_per_second, 1))  # a second at most, because the limit may change
                await asyncio.sleep(paid / max(self.bytes_per_second, 1))
                size -= paid

    def _finish(self, move: _Move, copy: LogCopy, rest_bytes_max: int) -> bool:
        """Takes the steps 2 to 5. Returns False, and does nothing, if it is too early for that. Blocks."""
        log = move.log
        log.lost_files.check()  # files were copied by their names
        check_identities(log, log.segments.from_offset(log.log_start_offset))
        rest = copy.plan()
        if copy.has_changed or sum(part.end - part.begin for part in rest) > rest_bytes_max:
            return False
        for _ in copy.steps(rest):
            pass
        move.target.take_over(move.key, move.source, copy.directory)
        del self._moves[move.key]
        logger.info("log_moved partition=%s to=%s bytes=%d", log.topic_partition, move.target.folder, log.size_bytes)
        return True
