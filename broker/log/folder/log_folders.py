"""Renames, removes and exchanges the folder of an open log."""

import errno
import logging

from ....node.process.file_system import remove_if_present
from ....proto.errors import KafkaStorageError
from ..formats.state_file import STATE_FILE
from ..formats.text_files import (
    PARTITION_METADATA,
)
from ..partition_log import PartitionLog

logger = logging.getLogger(__name__)


def rename_folder(log: PartitionLog, path: str, is_deleted: bool) -> bool:
    """Gives the folder of a log this path. Returns False if it is gone instead.

    :raises KafkaStorageError: the disk failed.
    """
    try:
        log.storage.file_system.replace(log.directory, path)
    except OSError as error:
        if is_deleted and error.errno == errno.EXDEV:  # overlayfs cannot rename a folder of a lower layer
            _remove_in_place(log)
            return False
        if not isinstance(error, FileNotFoundError) or not log.storage.has_lost_folder():
            raise KafkaStorageError(f"{log.topic_partition}: cannot rename {log.directory}: {error}") from error
        logger.warning("log_folder_lost partition=%s folder=%s", log.topic_partition, log.directory)
        return False
    return True


def _remove_in_place(log: PartitionLog) -> None:
    """Removes the topic id last. After a crash, a new topic of this name could adopt records that have none."""
    file_system = log.storage.file_system
    try:
        for name in set(file_system.list_folder(log.directory)) - {PARTITION_METADATA, STATE_FILE}:
            remove_if_present(file_system, f"{log.directory}/{name}")
        file_system.sync_folder(log.directory)
        file_system.remove_tree(log.directory)
    except OSError as error:
        raise KafkaStorageError(f"{log.topic_partition}: cannot remove {log.directory}: {error}") from error


def relocate(log: PartitionLog, directory: str) -> None:
    """Switches a log to a synced copy of its folder. No sync, compaction or repair may be running."""
    log.storage.relocate(directory)
    log.segments.count_truncation()  # a thread that reads may have missed a file
    log.reader.forget_positions()
    log.inactive_segments.take_deleted_files()  # they are deleted with the old folder
    for segment in log.segments:
        segment.relocate(directory)
    log.derived.relocate(directory)


def exchange_folder(log: PartitionLog, copy: str, directory: str, old: str) -> None:
    """Renames a copy of the log's folder to `directory`, and then the log's own folder to `old`.

    :raises OSError: a disk failed. The log has failed too if the copy could not be taken back.
    """
    file_system = log.storage.file_system
    parent = directory.rpartition("/")[0]
    if file_system.is_folder(directory):
        raise FileExistsError(errno.EEXIST, "a folder is in the way", directory)
    file_system.replace(copy, directory)
    try:
        file_system.sync_folder(directory)
        file_system.sync_folder(parent)
        file_system.replace(log.directory, old)
    except OSError:
        try:
            file_system.replace(directory, copy)
            file_system.sync_folder(parent)
        except OSError as error:  # with further records, the copy would be an old one that passes for the log
            log.storage.fail(f"a move could be neither completed nor taken back: {error}")
        raise
