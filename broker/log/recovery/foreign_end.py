"""Finds segments at the end of a log that were copied in from another one (rule 40).

They would make this log the longest, so that it wins the next election, and the offsets before them would pass for lost
ones. The newest segment may have no summary that gives it away. Then the segment before it does: that one is foreign
and ends where this one begins, or a clean stop has ended the log with it. But an old copy that is laid over the folder
of a killed broker brings such a stop back. The log's own newest segment then differs by its index or snapshot.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from typing import NamedTuple

from ..errors import CorruptFileError
from ..segments.segment import Segment
from ..segments.segment_summary import SegmentSummary
from .wrong_segment import begins_as


class ForeignEnd(NamedTuple):
    """What a start knows of one log."""

    summary_of: Callable[[Segment], SegmentSummary | CorruptFileError]
    is_foreign: Callable[[SegmentSummary], bool]
    accompanied: Container[int]  # the base offsets that have an index or a snapshot
    recovery_point: int
    is_clean_stop: bool
    is_compacted: bool

    def own_count(self, segments: Sequence[Segment]) -> int:
        """How many segments come before the foreign end; all, if there is none. :raises OSError: the disk failed."""
        may_be_own = False
        for count in reversed(range(1, len(segments))):
            summary, base_offset = self.summary_of(segments[count]), segments[count].base_offset
            if isinstance(summary, CorruptFileError):
                may_be_own = may_be_own or base_offset in self.accompanied
            elif not self.is_foreign(summary):
                break
            if self._is_followed_by_foreign(segments[count - 1], base_offset, may_be_own=may_be_own):
                return count
        return len(segments)

    def _is_followed_by_foreign(self, segment: Segment, following: int, *, may_be_own: bool) -> bool:
        summary, end_offset = self.summary_of(segment), self.recovery_point
        if isinstance(summary, CorruptFileError) or summary.base_offset != segment.base_offset:
            return False
        if self.is_foreign(summary):  # one that this log has had itself may only have the same bounds as its own
            return summary.end_offset == following and segment.base_offset > end_offset and begins_as(segment, summary)
        if may_be_own or not self.is_clean_stop or summary.end_offset != end_offset or following == end_offset:
            return False
        if following < end_offset and self.is_compacted:
            return False  # it may be from before compaction joined it with this one
        return segment.size <= summary.size or not begins_as(segment, summary)  # else that stop was not the last one
