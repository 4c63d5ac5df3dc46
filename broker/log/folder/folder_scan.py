"""Finds the logs in a data folder at the start."""

import logging
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem
from ....node.process.folder_owner import WORKER_FOLDER
from ....proto.identifiers import TopicId, TopicIdPartition, TopicPartition
from ..formats.folder_names import DELETE_SUFFIX, parse_partition_folder
from ..formats.state_file import STATE_FILE
from ..formats.text_files import DAMAGE_FILE, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA
from ..recovery.log_files import LogFiles, placeholder_id

logger = logging.getLogger(__name__)

CONTROLLERS_FOLDER: Final = "metadata"
"""The data of the controller in a combined node whose file does not set metadata.log.dir."""
_GONE_FOLDER: Final = re.compile(r".+-\d+\.[0-9a-f]{32}(-delete|-stray)")
_FUTURE_FOLDER: Final = re.compile(r".+-([0-9]{1,9})\.([0-9a-f]{32})-future")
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


def partition_folders(file_system: FileSystem, folder: str) -> set[TopicPartition]:
    """Returns the partitions whose names are in a data folder.

    :raises OSError: the disk failed.
    """
    return {name for entry in file_system.list_folder(folder) if (name := parse_partition_folder(entry)) is not None}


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
