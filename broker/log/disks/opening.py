"""Opens all log directories of a broker, and decides between logs that two of them have (rule 46).

That happens if a disk comes back whose replicas were copied again, if a process died in the last step of a move, or if
somebody has copied a folder. One log stays, and the other is set aside:

    the directories                               the log that stays, by the first rule that decides
    one was away, and has seen older metadata     it has all records of the other one; it was not replaced
                                                  (`replaced_logs.py`); its directory was not away
    both have seen the same                       its directory's checkpoint names it, and it is as long as that says;
                                                  it has all records of the other one; the checkpoint names it; it has
                                                  the newer leader epoch; it is longer

No such choice is certain, so the last stop then counts as unclean, and the controllers compare the logs (rule 19).
"""

import logging
from collections.abc import Mapping
from itertools import combinations
from typing import NamedTuple
from uuid import uuid4

from ....base.clock import Clock
from ....node.process.file_system import FileSystem
from ....proto.errors import KafkaStorageError
from ....proto.identifiers import BrokerId, TopicIdPartition
from ..errors import DirectoryFailedError
from ..folder.config import LogManagerConfig
from ..folder.manager import LogManager
from ..folder.other_folders import FolderView, view_folder
from ..folder.shared_parts import SharedParts
from ..folder.startup import OnProgress
from ..partition_log import PartitionLog
from .claims import FolderClaims
from .log_dirs import LogDirs
from .replaced_logs import ReplacedLogs

logger = logging.getLogger(__name__)


class _Rival(NamedTuple):
    manager: LogManager
    key: TopicIdPartition
    is_named: bool  # by the checkpoint of its directory
    position: int

    @property
    def log(self) -> PartitionLog:
        return self.manager.logs[self.key]


def open_log_dirs(
    claims: FolderClaims,
    file_system: FileSystem,
    *,
    node_id: BrokerId,
    clock: Clock,
    config: LogManagerConfig,
    positions: Mapping[str, int],
    on_progress: OnProgress | None = None,
) -> LogDirs:
    """Recovers the logs of all directories whose disks work. Blocks until that is done.

    `positions` has, by path, the metadata offset up to which the broker has used each directory.

    :raises LogDirectoryError: a directory is in use or has other data, or no disk works.
    """
    managers: dict[str, LogManager] = {}
    try:
        claims.take()
        views = _views(claims, file_system)
        shared = SharedParts.of(config)
        for folder, claim in tuple(claims.claims.items()):
            try:
                managers[folder] = LogManager.open(
                    folder,
                    node_id=node_id,
                    clock=clock,
                    claim=claim,
                    config=config,
                    file_system=file_system,
                    on_progress=on_progress,
                    shared=shared,
                    others=[view for path, view in views.items() if path != folder],
                )
            except DirectoryFailedError as error:
                claims.leave_out(folder, error)
    except BaseException:
        claims.release()
        raise
    if len(claims.folders) > 1:
        claims.missing.update(
            {uuid4(): path for path, manager in managers.items() if manager.was_wiped and not manager.is_new}
        )
    replaced = ReplacedLogs(managers.values())
    for first, other in combinations(managers, 2):
        _settle(replaced, *((managers[path], views[path], positions.get(path, 0)) for path in (first, other)))
    outdated = replaced.share(is_any_missing=bool(claims.missing or claims.failures))
    return LogDirs(list(managers.values()), claims, outdated)


def _views(claims: FolderClaims, file_system: FileSystem) -> dict[str, FolderView]:
    views = {}
    for folder in tuple(claims.claims) if len(claims.claims) > 1 else ():
        try:
            views[folder] = view_folder(file_system, folder)
        except OSError as error:
            claims.leave_out(folder, DirectoryFailedError(f"cannot read the log directory {folder}: {error}"))
    return views


def _settle(replaced: ReplacedLogs, *sides: tuple[LogManager, FolderView, int]) -> None:
    """Makes sure that no name and no topic id with a partition is in both directories."""
    logs, other = (manager.logs for manager, _, _ in sides)
    for key in tuple(logs):
        while key in logs and (same := key if key in other else other.key_of(logs[key].topic_partition)) is not None:
            first, second = (
                _Rival(manager, log_key, manager.logs[log_key].topic_partition in view.known.recovery_points, position)
                for (manager, view, position), log_key in zip(sides, (key, same), strict=True)
            )
            if _rank(first, second, replaced) >= _rank(second, first, replaced):
                _give_way(second, first)
            else:
                _give_way(first, second)


def _rank(rival: _Rival, other: _Rival, replaced: ReplacedLogs) -> tuple[int, ...]:
    log = rival.log
    is_outdated = replaced.is_outdated(rival.manager, rival.key)
    if rival.position != other.position or is_outdated != replaced.is_outdated(other.manager, other.key):
        return _contains(log, other.log), not is_outdated, rival.position
    is_intact = rival.is_named and log.topic_partition not in rival.manager.short_logs and not log.damage
    epoch = log.derived.epoch_cache.latest_epoch or 0
    return is_intact, _contains(log, other.log), rival.is_named, epoch, log.log_end_offset


def _contains(log: PartitionLog, other: PartitionLog) -> bool:
    if (log.topic_partition, log.topic_id) != (other.topic_partition, other.topic_id):
        return False
    epoch = other.derived.epoch_cache.epoch_for_offset(other.log_end_offset - 1)
    if epoch is None:
        return not other.log_end_offset
    floor_epoch, end_offset = log.end_offset_for_epoch(epoch)
    return floor_epoch == epoch and end_offset >= other.log_end_offset


def _give_way(loser: _Rival, winner: _Rival) -> None:
    manager = loser.manager
    log = loser.log
    logger.error("log_in_two_directories kept=%s other=%s", winner.log.directory, log.directory)
    was_short = manager.short_logs.pop(log.topic_partition, None) is not None
    try:
        if log.log_end_offset or was_short:
            winner.manager.distrust()
            manager.set_aside(loser.key)
        else:  # its creation had failed there
            manager.delete(loser.key)
    except KafkaStorageError as error:
        manager.fail(str(error))
        manager.set_aside(loser.key)  # a failed directory only forgets it
