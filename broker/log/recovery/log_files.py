"""What a start finds in the folder of one log, and whose log that is (rules 24 and 40).

Four files can name the topic: the state file, the summaries, `partition.metadata`, and the checkpoint of the log
directory. Any of them may be damaged or copied from elsewhere, so the majority decides. A log for which none is left
gets a placeholder, and its leader epochs decide once the cluster's metadata are known.

Everything here raises OSError if the disk fails.
"""

import logging
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Final
from uuid import NAMESPACE_OID, uuid5

from ....node.process.file_system import FileSystem, remove_if_present
from ....proto.identifiers import TopicId, TopicPartition
from ..errors import CorruptFileError
from ..formats.file_names import (
    CLEANED_SUFFIX,
    DELETED_SUFFIX,
    INDEX_SUFFIX,
    LOG_SUFFIX,
    SUMMARY_SUFFIX,
    SWAP_SUFFIX,
    TIME_INDEX_SUFFIX,
    TRANSACTION_INDEX_SUFFIX,
    file_name,
    offset_named,
)
from ..formats.state_file import read_state
from ..formats.text_files import PARTITION_METADATA, read_topic_id
from ..segments.segment_summary import SegmentSummary, read_summary

logger = logging.getLogger(__name__)

INDEX_SUFFIXES: Final = (INDEX_SUFFIX, TIME_INDEX_SUFFIX, TRANSACTION_INDEX_SUFFIX)
LEFTOVER_SUFFIXES: Final = (DELETED_SUFFIX, ".tmp", CLEANED_SUFFIX, SWAP_SUFFIX)
_COMPANION_SUFFIXES: Final = frozenset((*INDEX_SUFFIXES, SUMMARY_SUFFIX))


@lru_cache(maxsize=16)  # a start asks for each log, topic by topic
def placeholder_id(topic: str) -> TopicId:
    """Returns the id of a log whose own is lost.

    It never changes, so it is recognized in the files that it gets into.
    """
    return uuid5(NAMESPACE_OID, f"lost id of {topic}")


class LogFiles:
    """The names and the small files in a log's folder. Each is read once."""

    def __init__(self, file_system: FileSystem, directory: str, name: TopicPartition) -> None:
        self._file_system = file_system
        self._directory = directory
        self._name = name
        self.names = sorted(file_system.list_folder(directory))
        self.state = read_state(file_system, directory)
        self.is_id_presumed = False
        """True if only the checkpoint has named the topic. It knows the folder's name, but not what is in it."""
        self.offsets = defaultdict[str, list[int]](list)
        """The offsets in the names, in order and by suffix."""
        for offset, suffix in map(_parse_name, self.names):
            if offset is not None:
                self.offsets[suffix].append(offset)
        self._summaries: dict[int, SegmentSummary | CorruptFileError] = {}

    def summary(self, base_offset: int) -> SegmentSummary | CorruptFileError:
        """Returns the summary of the segment with this base offset, or what is wrong with it."""
        if base_offset not in self._summaries:
            path = f"{self._directory}/{file_name(base_offset, SUMMARY_SUFFIX)}"
            try:
                summary = self._summaries[base_offset] = read_summary(self._file_system, path)
                if summary.base_offset != base_offset:
                    raise CorruptFileError(f"{path} describes another segment")
            except CorruptFileError as error:
                self._summaries[base_offset] = CorruptFileError(str(error))  # its traceback would lead back here
        return self._summaries[base_offset]

    def summaries(self) -> Iterator[SegmentSummary]:
        """Yields the intact summaries, beginning with the newest."""
        summaries = map(self.summary, reversed(self.offsets[SUMMARY_SUFFIX]))
        return (summary for summary in summaries if isinstance(summary, SegmentSummary))

    @cached_property
    def written_id(self) -> TopicId | None:
        """The id in `partition.metadata`; None if the file is missing or torn."""
        with suppress(CorruptFileError):
            return read_topic_id(self._file_system, self._directory)
        return None

    def elect_topic_id(self, checkpointed: TopicId | None) -> TopicId | None:
        """Returns the id that most files name; None if none does. In a tie, a checksum in the folder counts first."""
        state = self.state.stored
        summary = next(self.summaries(), None)
        placeholder = placeholder_id(self._name.topic)
        named = (state and state.topic_id, summary and summary.topic_id, self.written_id, checkpointed)
        votes = [topic_id for topic_id in named if topic_id and topic_id != placeholder]
        self.is_id_presumed = votes == [checkpointed] and PARTITION_METADATA not in self.names and self.holds_data()
        return max(votes, key=votes.count, default=None)

    def partition(self) -> int:
        """Returns the partition whose log this is. One file that agrees with the folder's name is enough."""
        state = self.state.stored
        own = self._name.partition
        if state is None or state.partition == own or any(summary.partition == own for summary in self.summaries()):
            return own
        return state.partition

    def holds_data(self) -> bool:
        """Returns True if any segment is not empty."""
        paths = (f"{self._directory}/{name}" for name in self.names if name.endswith(LOG_SUFFIX))
        return any(status is not None and status.size for status in map(self._file_system.status, paths))

    def remove_leftovers(self) -> None:
        """Removes files that were being deleted or were half written, and those of a segment that is gone."""
        segments = set(self.offsets[LOG_SUFFIX])
        for name in self.names:
            offset, suffix = _parse_name(name)
            if offset is None and suffix == LOG_SUFFIX:
                logger.warning("log_file_ignored partition=%s name=%r", self._name, name)
            if name.endswith(LEFTOVER_SUFFIXES) or (suffix in _COMPANION_SUFFIXES and offset not in segments):
                remove_if_present(self._file_system, f"{self._directory}/{name}")


@lru_cache(maxsize=256)  # thousands of small logs have the same names
def _parse_name(name: str) -> tuple[int | None, str]:
    stem, dot, rest = name.partition(".")
    return offset_named(stem), dot + rest
