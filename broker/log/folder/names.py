"""The names of partition folders, and which of them a data folder holds at start."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from ....cluster.process.file_system import FileSystem
from ....cluster.process.folder_owner import WORKER_FOLDER
from ....proto.identifiers import TopicId, TopicIdPartition, TopicPartition
from ..checkpoints import DAMAGE_FILE, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA
from ..recovery.log_files import LogFiles, placeholder_id
from ..state_file import STATE_FILE

logger = logging.getLogger(__name__)

DELETE_SUFFIX: Final = "-delete"
STRAY_SUFFIX: Final = "-stray"
FUTURE_SUFFIX: Final = "-future"
_NAME_MAX: Final = 255
CONTROLLERS_FOLDER: Final = "metadata"
"""The data of the controller in a combined node whose file does not set metadata.log.dir."""
_PARTITION_FOLDER: Final = re.compile(r"([a-zA-Z0-9._-]+)-(0|[1-9][0-9]{0,8})")
_GONE_FOLDER: Final = re.compile(r".+-\d+\.[0-9a-f]{32}(-delete|-stray)")
_FUTURE_FOLDER: Final = re.compile(r".+-([0-9]{1,9})\.([0-9a-f]{32})-future")
_STRAY_FOLDER: Final = re.compile(r"([a-zA-Z0-9._-]+)-(0|[1-9][0-9]{0,8})\.([0-9a-f]{32})-stray")
_NAMED_FILES: Final = (PARTITION_METADATA, LEADER_EPOCH_CHECKPOINT, DAMAGE_FILE, STATE_FILE)
_FILE_OF_A_LOG: Final = re.compile(rf"\d{{20}}\..+|({'|'.join(map(re.escape, _NAMED_FILES))})(\.tmp)?")


class FoundLog(NamedTuple):
    """A folder that holds a log."""

    topic_partition: TopicPartition
    topic_id: TopicId
    directory: str
    files: LogFiles


class FolderScan(NamedTuple):
    """What a data folder holds."""

    logs: list[FoundLog]
    removable: list[str]  # paths of folders
    futures: dict[TopicIdPartition, str]  # the paths of the copies that unfinished moves have left


def is_partition_folder(name: str) -> bool:
    """Returns whether a start would take a folder of this name for a log. Such a name stays inside the data folder."""
    return _PARTITION_FOLDER.fullmatch(name) is not None


def parse_partition_folder(name: str) -> TopicPartition | None:
    """Returns the partition that a folder of this name is for; None for any other name."""
    match = _PARTITION_FOLDER.fullmatch(name)
    return None if match is None else TopicPartition(match[1], int(match[2]))


def partition_folders(file_system: FileSystem, folder: str) -> set[TopicPartition]:
    """Returns the partitions whose names are in a data folder.

    :raises OSError: the disk failed.
    """
    return {name for entry in file_system.list_folder(folder) if (name := parse_partition_folder(entry)) is not None}


def future_name(topic_partition: TopicPartition, topic_id: TopicId) -> str:
    """Returns the name of the folder into which a log is copied while it moves to another log directory."""
    return _gone_name(topic_partition, topic_id.hex, FUTURE_SUFFIX)


def deleted_name(topic_partition: TopicPartition, unique: str) -> str:
    """Returns the name of a folder that was deleted but not removed yet."""
    return _gone_name(topic_partition, unique, DELETE_SUFFIX)


def stray_name(topic_partition: TopicPartition, unique: str) -> str:
    """Returns the name of a folder that was set aside (rule 24)."""
    return _gone_name(topic_partition, unique, STRAY_SUFFIX)


def parse_stray_name(name: str) -> tuple[TopicPartition, str] | None:
    """Parses a name that `stray_name` has made.

    Returns None for any other name. A very long name of a topic has lost its end.
    """
    match = _STRAY_FOLDER.fullmatch(name)
    return None if match is None else (TopicPartition(match[1], int(match[2])), match[3])


def _gone_name(topic_partition: TopicPartition, unique: str, suffix: str) -> str:
    tail = f"-{topic_partition.partition}.{unique}{suffix}"
    return topic_partition.topic[: _NAME_MAX - len(tail)] + tail


def scan_folders(file_system: FileSystem, folder: str, checkpointed: Mapping[TopicPartition, TopicId]) -> FolderScan:
    """Finds the logs in the data folder. `checkpointed` has the topic ids that its checkpoint knows.

    :raises OSError: the disk failed.
    """
    logs = []
    removable = []
    futures = {}
    for name in sorted(file_system.list_folder(folder)):
        directory = f"{folder}/{name}"
        if not file_system.is_folder(directory):
            continue
        if gone := _GONE_FOLDER.fullmatch(name):
            if gone[1] == DELETE_SUFFIX:
                removable.append(directory)
            continue
        if future := _FUTURE_FOLDER.fullmatch(name):
            futures[TopicIdPartition(TopicId(hex=future[2]), int(future[1]))] = directory
            continue
        topic_partition = parse_partition_folder(name)
        if topic_partition is None:
            if name not in (CONTROLLERS_FOLDER, "lost+found") and not WORKER_FOLDER.fullmatch(name):
                logger.warning("unknown_folder path=%s", directory)
            continue
        files = LogFiles(file_system, directory, topic_partition)
        topic_id = files.elect_topic_id(checkpointed.get(topic_partition))
        if topic_id is not None:
            logs.append(FoundLog(topic_partition, topic_id, directory, files))
        elif not may_be_log(file_system, directory):
            logger.warning("unknown_folder path=%s", directory)
        elif files.holds_data():
            logger.error("log_without_topic_id path=%s", directory)
            logs.append(FoundLog(topic_partition, placeholder_id(topic_partition.topic), directory, files))
        else:  # a crash while the log was created, or a full disk without space for a new name
            file_system.remove_tree(directory)
    return FolderScan(logs, removable, futures)


def may_be_log(file_system: FileSystem, directory: str) -> bool:
    """Returns False if a folder with the name of a partition has other files than a log, so that it must be somebody
    else's.
    """
    return all(_FILE_OF_A_LOG.fullmatch(name) for name in file_system.list_folder(directory))
