"""The names of the folders of logs: in use, deleted, set aside, and being moved."""

import re
from typing import Final

from ....proto.identifiers import TopicId, TopicPartition

DELETE_SUFFIX: Final = "-delete"
STRAY_SUFFIX: Final = "-stray"
FUTURE_SUFFIX: Final = "-future"
_NAME_MAX: Final = 255
_PARTITION_FOLDER: Final = re.compile(r"([a-zA-Z0-9._-]+)-(0|[1-9][0-9]{0,8})")
_STRAY_FOLDER: Final = re.compile(r"([a-zA-Z0-9._-]+)-(0|[1-9][0-9]{0,8})\.([0-9a-f]{32})-stray")


def is_partition_folder(name: str) -> bool:
    """Returns whether a start would take a folder of this name for a log. Such a name stays inside the data folder."""
    return _PARTITION_FOLDER.fullmatch(name) is not None


def parse_partition_folder(name: str) -> TopicPartition | None:
    """Returns the partition that a folder of this name is for; None for any other name."""
    match = _PARTITION_FOLDER.fullmatch(name)
    return None if match is None else TopicPartition(match[1], int(match[2]))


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
