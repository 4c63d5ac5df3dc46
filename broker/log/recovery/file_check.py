"""The first step of a log's start: which segment files belong to it, and which of them need not be read (rule 40).

This gathers the facts about segments and about the state file for `start_table.py`, and sets wrong segments aside.
Everything here raises OSError if the disk fails.
"""

from dataclasses import replace
from itertools import zip_longest
from typing import Final

from ....node.process.file_system import remove_if_present
from ....proto.identifiers import TopicId
from ..checkpoints.last_run import LastRun
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochCache
from ..formats.file_names import INDEX_SUFFIX, SUMMARY_SUFFIX, file_name
from ..formats.state_file import NO_GAPS, NO_GENERATION, Doubt, StoredState
from ..formats.text_files import DAMAGE_FILE
from ..integrity.segment_facts import compare, confirmed_bytes, has_other_last_batch, set_file_aside
from ..integrity.start_table import Content, FrontFacts, LogFacts, Place, SegmentFacts, State, Summary, Verdict, decide
from ..producers.producer_snapshots import SNAPSHOT_SUFFIX
from ..segments.segment import Segment
from ..segments.segment_summary import SegmentSummary
from ..storage.log_storage import LogStorage
from .log_files import LogFiles, placeholder_id
from .segment_recovery import was_compacted

_ANYWHERE: Final = 2**63 - 1


class FileCheck:
    """Judges the files of one log. `segments` is changed in place."""

    def __init__(
        self, storage: LogStorage, topic_id: TopicId, files: LogFiles, segments: list[Segment], last_run: LastRun
    ) -> None:
        self._storage = storage
        self._topic_id = topic_id
        self._files = files
        self._segments = segments
        self._last_run = last_run
        stored = files.state.stored
        own = stored if stored is not None and self._is_own(stored) else None
        self.doubt = Doubt.NONE if own is None else own.doubt
        self.stored = None if own is None or own.generation == NO_GENERATION else own
        summaries = (files.summary(segment.base_offset) for segment in segments)
        self.summaries = {e.base_offset: e for e in summaries if isinstance(e, SegmentSummary) and self._is_own(e)}
        versions = [file.version for file in (self.stored, *self.summaries.values()) if file is not None]
        self._in_folder = max(versions, default=None)
        self.newest = max(filter(None, (self._in_folder, last_run.state_version)), default=None)
        """The highest version of the state that any file knows."""
        self.state = self._judge_state()
        self._has_overlap = False
        self.gaps_end = self._find_gaps_end()
        """No gap reaches past this offset. None if the log has no gaps."""
        self._trusted: set[int] = set()
        self.lost_end: str | None = None
        """The path of a wrong file that was at the end of the log."""

    def _is_own(self, file: StoredState | SegmentSummary) -> bool:
        name = self._storage.topic_partition
        return file.partition == name.partition and file.topic_id in (self._topic_id, placeholder_id(name.topic))

    def _is_current(self, summary: SegmentSummary) -> bool:
        return self.newest is not None and summary.generation == self.newest.generation

    def _judge_state(self) -> State:
        if self.stored is None:
            return State.LOST
        if self.stored.version != self._in_folder:
            return State.BEHIND_SUMMARIES
        return State.CURRENT if self.stored.version == self.newest else State.BEHIND_CHECKPOINT

    def _find_gaps_end(self) -> int | None:
        if self.stored is not None and self.state is State.CURRENT:
            return None if self.stored.cleaned_by == NO_GAPS else self.stored.cleaned_by
        if self.newest is not None and self.newest.cleaned_by != NO_GAPS:
            return _ANYWHERE
        # The first gap may be newer than any summary or checkpoint. Then only the batches show it.
        for segment, following in zip_longest(self._segments, self._segments[1:]):
            summary = self.summaries.get(segment.base_offset)
            is_unknown = summary is None or summary.size != segment.size
            if is_unknown and was_compacted(segment, following.base_offset if following else None):
                return _ANYWHERE
        return None

    def log_facts(self, end_offset: int = _ANYWHERE) -> LogFacts:
        """Returns the facts about the log. Until its end is known, it does not count as shorter."""
        generation = 0 if self.newest is None else self.newest.generation
        return LogFacts(
            state=self.state,
            is_compacted=self.gaps_end is not None,
            is_shorter=end_offset < max(self._last_run.recovery_point, self._last_run.committed or 0),
            has_old_summary=any(summary.generation < generation for summary in self.summaries.values()),
            has_overlap=self._has_overlap,
        )

    def sort_out(self, epochs: EpochCache | None) -> None:
        """Sets the wrong segments aside. `epochs` is the log's epoch checkpoint."""
        segments = list(self._segments)
        before = None
        for segment, following in zip_longest(segments, segments[1:]):
            facts = self._facts(segment, following, before, epochs)
            verdict = decide(facts)
            summary = self._files.summary(segment.base_offset)
            if verdict is Verdict.TRUST:
                self._trusted.add(segment.base_offset)
            elif verdict is Verdict.TRUNCATE:
                kept = confirmed_bytes(self._storage, segment, segment.size, self.summaries[segment.base_offset])
                if kept < segment.size:
                    self._set_aside(segment, self._topic_id, kept)
            elif verdict is Verdict.SET_ASIDE:
                self._set_aside(segment, summary.topic_id if isinstance(summary, SegmentSummary) else self._topic_id, 0)
                if facts.summary is not Summary.CURRENT and segment is not segments[0]:
                    self._remove(segment)
            if verdict is not Verdict.SET_ASIDE:
                self.lost_end = None
            elif self.lost_end is None:
                self.lost_end = segment.path
            if facts.content is Content.SAME and isinstance(summary, SegmentSummary):
                before = summary
            elif verdict is not Verdict.SET_ASIDE:
                before = None

    def usable_summary(self, segment: Segment) -> SegmentSummary | None:
        """Returns the summary of a trusted segment, or a current one whose segment has another size. That one still
        tells which transactions were aborted there.

        :raises CorruptFileError: the segment has no summary of its own.
        """
        summary = self._files.summary(segment.base_offset)
        if isinstance(summary, CorruptFileError):
            raise summary
        if not self._is_own(summary):
            raise CorruptFileError(f"{segment.summary_path} is that of another partition")
        has_other_size = summary.size != segment.size and self._is_current(summary)
        return summary if segment.base_offset in self._trusted or has_other_size else None

    def trusted_front(self, segment: Segment, following: int | None) -> SegmentSummary | None:
        """Returns the summary of a segment if the batches that it describes need not be read after an unclean stop.

        The segment may have grown since. `following` is the base offset of the next one.
        """
        last_run = self._last_run
        summary = self.summaries.get(segment.base_offset)
        if summary is None or last_run.clean or (following is not None and following < summary.end_offset):
            return None
        facts = FrontFacts(
            has_last_batch=summary.size <= segment.size and not has_other_last_batch(segment, summary),
            kept_power=last_run.kept_power,
            is_synced=summary.end_offset <= last_run.recovery_point,
            has_known_damage=DAMAGE_FILE in self._files.names,
        )
        is_same_file = segment.pread_if_possible(0, len(summary.first_batch)) == summary.first_batch
        return summary if is_same_file and decide(facts) is Verdict.TRUST else None

    def _facts(
        self, segment: Segment, following: Segment | None, before: SegmentSummary | None, epochs: EpochCache | None
    ) -> SegmentFacts:
        """Collects the facts about one segment.

        `before` is the summary of the previous segment, if that matches its file.
        """
        base_offset = segment.base_offset
        last_run = self._last_run
        offsets = self._files.offsets
        summary = self._files.summary(base_offset)
        if not isinstance(summary, SegmentSummary):
            is_alone = base_offset not in offsets[INDEX_SUFFIX] and base_offset not in offsets[SNAPSHOT_SUFFIX]
            return SegmentFacts(summary=Summary.NONE, place=self._place(base_offset, before), is_alone=is_alone)
        if not self._is_own(summary):
            is_same = segment.pread_if_possible(0, len(summary.first_batch)) == summary.first_batch
            return SegmentFacts(summary=Summary.FOREIGN, content=Content.SAME if is_same else Content.CHANGED)
        is_current = self._is_current(summary)
        is_compacted = following is not None and (self.gaps_end or 0) > base_offset
        facts = SegmentFacts(
            summary=Summary.CURRENT if is_current else Summary.OLD,
            content=compare(segment, segment.size, summary, is_compacted=is_current and is_compacted),
            is_synced=last_run.clean or (following is not None and following.base_offset <= last_run.recovery_point),
        )
        if is_current and is_compacted and self._reaches_over_next(summary, following, facts.content):
            self._has_overlap = True  # the files from before a compaction stay together, and the log is judged
            return replace(facts, content=Content.CHANGED)
        # A truncation within the segment begins no generation, and appends may have restored its size since.
        noted = None if epochs is None else epochs.epoch_for_offset(summary.end_offset - 1)
        is_in_doubt = not is_current or (noted is not None and noted not in [e.epoch for e in summary.epochs[-1:]])
        if facts.content is Content.SAME and is_in_doubt and has_other_last_batch(segment, summary):
            return replace(facts, content=Content.CHANGED)
        return facts

    def _reaches_over_next(self, summary: SegmentSummary, following: Segment | None, content: Content) -> bool:
        if following is None or following.base_offset >= summary.end_offset:
            return False
        # If the file still matches its summary, a lone `.log` file within it is simply set aside.
        return content is not Content.SAME or following.base_offset in self._files.offsets[INDEX_SUFFIX]

    def _place(self, base_offset: int, before: SegmentSummary | None) -> Place:
        recovery_point = self._last_run.recovery_point
        if before is None:
            return Place.POSSIBLE
        if not self._is_own(before):
            is_continued = before.end_offset == base_offset and before.base_offset > recovery_point
            return Place.AFTER_FOREIGN if is_continued else Place.POSSIBLE
        was_last = self._last_run.clean and before.end_offset == recovery_point
        is_wrong = base_offset < before.end_offset or (was_last and base_offset > before.end_offset)
        return Place.IMPOSSIBLE if is_wrong else Place.POSSIBLE

    def _set_aside(self, segment: Segment, topic_id: TopicId, kept: int) -> None:
        base_offset = segment.base_offset
        storage = self._storage
        if base_offset in self._files.offsets[SNAPSHOT_SUFFIX]:  # it may have come with the file
            self._files.offsets[SNAPSHOT_SUFFIX].remove(base_offset)
            remove_if_present(storage.file_system, f"{storage.directory}/{file_name(base_offset, SNAPSHOT_SUFFIX)}")
        if segment.size:
            set_file_aside(storage, segment, topic_id, kept)
        segment.file_ends_at(kept)

    def _remove(self, segment: Segment) -> None:
        """Removes a segment and its summary. The name of a foreign file says nothing about this log."""
        segment.remove()
        self._segments.remove(segment)
        if segment.base_offset in self._files.offsets[SUMMARY_SUFFIX]:
            self._files.offsets[SUMMARY_SUFFIX].remove(segment.base_offset)
        self._storage.file_system.sync_folder(self._storage.directory)
