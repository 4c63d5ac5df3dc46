"""Which topic a log's folder belongs to, if its `partition.metadata` may be damaged (rules 24 and 40).

The file has no checksum. Two witnesses have one: the summaries of the segments in the same folder, and the checkpoint
of the data folder, which forgets a name before another topic gets it. They count if the file is unreadable, or differs
from them in one character, or if both agree and the file is that of another topic on this broker. Any other id was
written on purpose, or came with another log's folder.

A log without any witness is loaded under a placeholder. Its leader epochs decide once the metadata are known
(`replication/topic_id_conflicts.py`). The checkpoint knows only the folder's name, so if nothing in the folder confirms
it, the id is merely presumed (`presumed_id.py`).
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Final
from uuid import NAMESPACE_OID, uuid5

from ....cluster.process.file_system import FileSystem, is_out_of_space
from ....proto.identifiers import TopicId, TopicPartition
from ..checked_file import differs_slightly
from ..checkpoints import PARTITION_METADATA, encode_uuid, read_topic_id, restore_topic_id
from ..errors import CorruptFileError
from ..presumed_id import PresumedId
from ..rebuilt_files import RebuiltFiles
from ..segments.segment import LOG_SUFFIX, SUMMARY_SUFFIX
from ..segments.segment_summary import read_summary
from .checked_checkpoint import LogFacts

logger = logging.getLogger(__name__)

_RANDOM_BITS_MIN: Final = 24
"""About 64 bits of a random id are set. Ids that somebody has counted up are alike without any damage."""


def settle_topic_id(
    file_system: FileSystem,
    directory: str,
    name: TopicPartition,
    facts: Mapping[TopicPartition, LogFacts],
    rebuilt: RebuiltFiles,
) -> TopicId | None:
    """Returns the topic id of a log, and restores its file if need be; None if nothing shows whose the log is.

    :raises OSError: the disk failed.
    """
    written, checkpointed = None, facts[name].topic_id if name in facts else None
    try:
        written = read_topic_id(file_system, directory)
    except CorruptFileError as error:
        logger.error("partition_metadata_torn path=%s error=%s", directory, error)
    if written is not None and written == checkpointed:
        return written
    witnesses = (_summarized(file_system, directory, name.topic), checkpointed)
    right = next((each for each in witnesses if each is not None), None)
    if right is None:
        return written
    others = (each.topic_id for other, each in facts.items() if other.topic != name.topic)
    is_misplaced = witnesses == (right, right) and any(each == written for each in others)
    if written is not None and not is_misplaced and not is_damaged_id(written, right):
        return written
    try:
        if witnesses[0] is None and _has_only_segments(file_system, directory):
            PresumedId(file_system, directory).set()
        restore_topic_id(file_system, directory, right)
    except OSError as error:  # the scrub or the next start writes it
        if not is_out_of_space(error):
            raise
    rebuilt.note(name, f"{directory}/{PARTITION_METADATA} is damaged or missing", "the summaries and the checkpoint")
    return right


@lru_cache(maxsize=16)  # a start asks for each log, topic by topic
def placeholder_id(topic: str) -> TopicId:
    """The id of a log whose own is lost. It never changes, so it is recognized in the files that it gets into."""
    return uuid5(NAMESPACE_OID, f"lost id of {topic}")


def is_damaged_id(written: TopicId, right: TopicId) -> bool:
    """True if `written` can only be `right` with one character changed."""
    is_random = right.int.bit_count() >= _RANDOM_BITS_MIN
    return is_random and differs_slightly(encode_uuid(written).encode(), encode_uuid(right).encode())


def _has_only_segments(file_system: FileSystem, directory: str) -> bool:
    names = file_system.list_folder(directory)
    segments = (file_system.status(f"{directory}/{name}") for name in names if name.endswith(LOG_SUFFIX))
    return PARTITION_METADATA not in names and any(status is not None and status.size for status in segments)


def _summarized(file_system: FileSystem, directory: str, topic: str) -> TopicId | None:
    for name in sorted(file_system.list_folder(directory), reverse=True):
        if name.endswith(SUMMARY_SUFFIX):
            with suppress(CorruptFileError):
                topic_id = read_summary(file_system, f"{directory}/{name}").topic_id
                return None if topic_id == placeholder_id(topic) else topic_id
    return None
