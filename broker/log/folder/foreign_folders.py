"""Finds folders that hold the log of another partition, because somebody has copied or renamed them (rule 40).

Their batches are intact, so no later check would notice, and the longest log would win the next election. They are set
aside, and the replicas of their names count as lost.

    evidence                                                          when it is there
    all summaries name another partition                              a segment was rolled, or the log was closed
    the first batch is the one that the checkpoint has for another    both logs had only one segment
    another folder has the same topic id and partition                always
    the log has no summary, and does not end where a clean stop did   the folder is that of an older version

A folder that is the only one with its topic id, under another topic's name, is left to
`replication/topic_id_conflicts.py`.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple
from uuid import uuid4

from ....cluster.process.file_system import FileSystem
from ....proto.identifiers import TopicId, TopicPartition
from ....proto.records.batch import HEADER_SIZE, parse_header
from ..errors import CorruptFileError
from ..partition_log import PartitionLog
from ..recovery.loader import Listing
from ..recovery.wrong_segment import NO_CRC
from ..segments.bit_flip import is_same_crc
from ..segments.segment import LOG_SUFFIX, SUMMARY_SUFFIX, file_name, offset_named
from ..segments.segment_scan import is_damage
from ..segments.segment_summary import SegmentSummary, read_summary
from .names import FoundLog, stray_name
from .offset_checkpoints import CheckpointedOffsets

logger = logging.getLogger(__name__)


class _Foreign(NamedTuple):
    owner: TopicPartition  # whose records it has, as far as that is known
    reason: str  # a clause about the replica of the folder's name


class ForeignFolders:
    """The checks of one start. All methods raise OSError if the disk fails."""

    def __init__(
        self,
        file_system: FileSystem,
        folder: str,
        known: CheckpointedOffsets,
        elsewhere: Iterable[CheckpointedOffsets] = (),
        *,
        clean: bool,
        is_older_version: bool,
    ) -> None:
        """`elsewhere` are the checkpoints of the broker's other log directories."""
        all_facts = [each for checkpoints in (*elsewhere, known) for each in checkpoints.facts.items()]
        self._file_system = file_system
        self._folder = folder
        self._known = known
        self._clean = clean
        self._is_older_version = is_older_version
        self._topics: dict[TopicId, str] = {facts.topic_id: name.topic for name, facts in all_facts}
        self._owners = {(facts.topic_id, facts.first_crc): name for name, facts in all_facts}
        self._confirmed: set[TopicPartition] = set()  # by a summary
        self.listings: dict[TopicPartition, Listing] = {}
        """What `sort_out` has read of each folder, for the loader."""
        self.lost: dict[TopicPartition, str] = {}
        """The replicas whose folders were set aside, each with a clause that says why."""

    def sort_out(self, found: Iterable[FoundLog]) -> list[FoundLog]:
        """Sets foreign folders aside before any log is loaded, and returns the others."""
        by_id = defaultdict[tuple[TopicId, int], list[FoundLog]](list)
        for each in found:
            if (foreign := self._by_summaries(each) or self._by_first_batch(each)) is not None:
                self._set_aside(each.topic_partition, each.directory, foreign)
            else:
                by_id[each.topic_id, each.topic_partition.partition].append(each)
        return [own for same in by_id.values() for own in (same if len(same) == 1 else self._keep_original(same))]

    def admits(self, log: PartitionLog) -> bool:
        """Returns False if it has closed this log, which was just loaded, and set it aside."""
        foreign = self._by_end(log)
        if foreign is not None:
            log.close_files()
            self._set_aside(log.topic_partition, log.directory, foreign)
        return foreign is None

    def _by_summaries(self, found: FoundLog) -> _Foreign | None:
        """One summary of its own clears a folder; the loader deals with single segments of other partitions."""
        name, foreign = found.topic_partition, None
        files, summaries = self._file_system.list_folder(found.directory), dict[str, SegmentSummary]()
        self.listings[name] = Listing(files, summaries)
        for file in sorted(files, reverse=True):
            if not file.endswith(SUMMARY_SUFFIX):
                continue
            with suppress(CorruptFileError):
                path = f"{found.directory}/{file}"
                summary = summaries[path] = read_summary(self._file_system, path)
                if summary.partition == name.partition:
                    self._confirmed.add(name)
                    return None
                segment = f"{found.directory}/{file.removesuffix(SUMMARY_SUFFIX)}{LOG_SUFFIX}"
                # The summary alone may be the foreign file.
                if summary.topic_id == found.topic_id and self._first_crc(segment) == summary.first_crc:
                    owner = TopicPartition(self._topics.get(found.topic_id, name.topic), summary.partition)
                    foreign = _Foreign(owner, f"its folder had the log of {owner}")
        return foreign

    def _by_first_batch(self, found: FoundLog) -> _Foreign | None:
        """A difference alone proves nothing: compaction, or an unclean election, may have come after the checkpoint."""
        name, facts = found.topic_partition, self._known.facts.get(found.topic_partition)
        if name in self._confirmed or facts is None or facts.topic_id != found.topic_id or facts.first_crc == NO_CRC:
            return None
        files = self.listings[name].names
        bases = (offset_named(file.removesuffix(LOG_SUFFIX)) for file in files if file.endswith(LOG_SUFFIX))
        start = self._known.log_starts[name]
        base_offset = max((base for base in bases if base is not None and base <= start), default=start)
        crc = self._first_crc(f"{found.directory}/{file_name(base_offset, LOG_SUFFIX)}")
        if crc is None or crc == NO_CRC or is_same_crc(crc, facts.first_crc):
            return None
        owner = self._owners.get((found.topic_id, crc))
        return None if owner is None else _Foreign(owner, f"its folder had the log of {owner}")

    def _first_crc(self, path: str) -> int | None:
        try:
            descriptor = self._file_system.open(path, read_only=True)
            try:
                data = self._file_system.pread(descriptor, HEADER_SIZE, 0)
            finally:
                self._file_system.close(descriptor)
        except OSError as error:
            if not isinstance(error, FileNotFoundError) and not is_damage(error):
                raise
            return None
        return parse_header(data).crc if len(data) == HEADER_SIZE else None

    def _keep_original(self, same: list[FoundLog]) -> Iterator[FoundLog]:
        """Yields the one of these folders that the checkpoints know best. If there is a tie, none can be trusted."""
        best = max(map(self._standing, same))
        first, *equals = (each for each in same if self._standing(each) == best)
        for each in same:
            name = each.topic_partition
            if equals:
                others = ", ".join(str(other.topic_partition) for other in same if other is not each)
                self._set_aside(name, each.directory, _Foreign(name, f"its folder had the same topic id as {others}"))
            elif each is not first:
                owner = first.topic_partition
                self._set_aside(name, each.directory, _Foreign(owner, f"its folder had the log of {owner}"))
            else:
                yield each

    def _standing(self, found: FoundLog) -> tuple[bool, bool, bool]:
        name, known = found.topic_partition, self._known
        return known.is_about(name, found.topic_id), name in known.facts, name in known.recovery_points

    def _by_end(self, log: PartitionLog) -> _Foreign | None:
        """After a clean stop, the recovery points are the ends of the logs."""
        name, end, known = log.topic_partition, log.log_end_offset, self._known
        was = known.recovery_points.get(name, end)
        if not self._clean or was == end or name in self._confirmed or not log.size_bytes:
            return None
        committed = known.committed(name)
        if committed > was or committed == end or not known.is_about(name, log.topic_id):
            return None  # it is the checkpoint that is wrong
        reason = f"its folder had a log that ends at offset {end}, and not at {was} as at the last stop"
        for other, other_end in known.recovery_points.items():
            if other.topic == name.topic and other_end == end == known.committed(other):
                return _Foreign(other, reason)
        # This version would have left a summary, so it is more likely that the marker of the clean stop is an old one.
        return _Foreign(name, reason) if end > was and self._is_older_version else None

    def _set_aside(self, name: TopicPartition, directory: str, foreign: _Foreign) -> None:
        aside = f"{self._folder}/{stray_name(foreign.owner, uuid4().hex)}"
        logger.error("foreign_folder_set_aside path=%s now=%s reason=%s", directory, aside, foreign.reason)
        self._file_system.replace(directory, aside)
        self._file_system.sync_folder(self._folder)
        if name in self._known.recovery_points or not self._clean:  # otherwise there was no such replica
            self.lost[name] = f"{foreign.reason}, and was set aside"
