"""The regular check that makes a log forget its idle producers, and lets their idle times outlast a restart.

Idle time is *running time*: it passes with the monotonic clock, and only while the broker runs. Kafka uses the
timestamps of the records instead, which clients choose. Snapshots hold the running time, and the time at which each
producer began to idle. A producer whose batch is replayed after a snapshot begins again, so every failure to store the
times can only make the log remember a producer for longer (rule 17).

A check that finds idle producers stores a snapshot at the log end, so a kill loses only the time since that check. The
snapshot already lacks the expired producers, and the log forgets them afterwards, so a kill cannot bring them back.
"""

import asyncio
import logging
from contextlib import suppress

from ....base.clock import Clock
from ....node.process.file_system import FileSystem, sync_file, write_all
from ....node.process.time_slice import TimeSlice
from ..partition_log import PartitionLog
from ..producers.producer_entry import CHUNK_PRODUCERS

logger = logging.getLogger(__name__)


async def expire_producers(log: PartitionLog, clock: Clock, expiration_ms: int | None) -> None:
    """Forgets the producers that were idle for `expiration_ms`. With None, it only counts their idle times.

    It works in short steps, between which the log may change.
    """
    states = log.derived.producers
    states.begin_check(clock.monotonic_ms(), expiration_ms)
    producer_ids = list(states)
    chunks = [producer_ids[first : first + CHUNK_PRODUCERS] for first in range(0, len(producer_ids), CHUNK_PRODUCERS)]
    time_slice = TimeSlice()
    has_idle = False
    for chunk in chunks:
        has_idle |= states.find_idle(chunk, clock.monotonic_ms())
        await time_slice.pause()
    if not has_idle or expiration_ms is None:
        return
    while _may_store(log) and log.derived.producers.draft_snapshot():
        await time_slice.pause()
    if _may_store(log):
        await _store_snapshot(log)
    for chunk in chunks:
        states.forget_expired(chunk)
        await time_slice.pause()


def _may_store(log: PartitionLog) -> bool:
    is_writable = not (log.closed or log.storage.is_moving or log.disk.is_full) and log.failure is None
    return is_writable and log.damage.producers_unknown_from is None


async def _store_snapshot(log: PartitionLog) -> None:
    """Stores a snapshot at the log end. A failure is only logged.

    The file is synced before it gets its name, because it may replace the only record of producers whose segments were
    deleted.
    """
    file_system = log.storage.file_system
    snapshots = log.derived.snapshots
    states = log.derived.producers
    offset = states.end_offset
    truncations = log.truncations
    active = log.segments.active
    path = f"{snapshots.path(offset)}.tmp"
    try:
        _write_file(file_system, path, states.encode(with_idle_times=True))
        await asyncio.to_thread(sync_file, file_system, path)
        is_current = (
            log.derived.producers is states and log.truncations == truncations and log.segments.active is active
        )
        if is_current and _may_store(log):
            snapshots.adopt(path, offset, active)
            log.storage.note_change()  # another snapshot may be waiting for its removal
            return
    except OSError as error:
        if not log.closed:
            logger.warning("producer_snapshot_not_written path=%s error=%s", path, error)
    with suppress(OSError):  # the next start removes files with such names
        file_system.remove(path)


def _write_file(file_system: FileSystem, path: str, data: bytes) -> None:
    descriptor = file_system.open(path, create=True)
    try:
        write_all(file_system, descriptor, data, 0)
        file_system.truncate(descriptor, len(data))
    finally:
        file_system.close(descriptor)
