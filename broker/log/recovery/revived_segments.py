"""Notices at a start that old files were copied over a compacted log (rule 41).

Such a log has an old front and a current rest, so it may have records whose tombstones or markers are gone.

    what was copied                       what shows it
    only `.log` files                     a segment begins inside the one into which compaction had joined it
    a folder that was never compacted     it ends in a hole, before which no record was removed
    a folder that was compacted less      its `offset-gaps` is behind the checkpoint (`folder/manager.py`)

None of these is a proof, and the files may be the last copy. So they all stay, and the log is only marked
(`presumed_id.py`). A swap leaves none of these signs: it writes the new summary after the old segments are gone.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import pairwise

from ..segments.segment import Segment
from ..segments.segment_scan import MISSING
from ..segments.segment_summary import SegmentSummary
from .segment_recovery import ScannedSegment


def has_joined_segment(segments: Sequence[Segment], summaries: Mapping[int, SegmentSummary]) -> bool:
    """True if a compacted segment's summary reaches over the next segment, which has none, to a later one.

    `summaries` are by base offset.
    """
    bases = {segment.base_offset for segment in segments}
    for segment, following in pairwise(segments):
        summary = summaries.get(segment.base_offset)
        if summary is None or not summary.lacks_records or following.base_offset in summaries:
            continue
        if following.base_offset < summary.end_offset and summary.end_offset in bases:
            return True
    return False


def lost_segments(
    segments: Sequence[Segment], summaries: Mapping[int, SegmentSummary], named: Iterable[int], snapshots: Iterable[int]
) -> set[int]:
    """Returns the base offsets of segments that are known to be deleted or emptied. Call this before recovery.

    `named` are the offsets in the names of indexes and summaries. A segment that has left none of these shows in the
    summary before it: that was written by a roll, because a stop would have left a snapshot where it ends.
    """
    ends = {
        summary.end_offset
        for segment in segments
        if (summary := summaries.get(segment.base_offset)) is not None and summary.size == segment.size
    }
    kept = {each.base_offset for each in segments if each.size or each.base_offset not in summaries}
    return ends.difference(snapshots).union(named) - kept


def has_uncompacted_front(
    segments: Sequence[Segment],
    summaries: Mapping[int, SegmentSummary],
    scanned: Mapping[int, ScannedSegment],
    lost: Container[int],
    cleaned_by: int,
) -> bool:
    """True if the log has all its records up to a hole below `cleaned_by`, and no file tells of a loss there.

    `lost` are the base offsets of segments that are known to be lost (`lost_segments`) or replaced by foreign files.
    """
    for segment in segments:
        base_offset = segment.base_offset
        summary, found = summaries.get(base_offset), scanned.get(base_offset)
        if found is None:
            if summary is None or summary.lacks_records:
                return False
        elif found.record_count < found.end_offset - base_offset:
            return False
        elif found.ranges:
            hole = found.ranges[0]
            # What is left of a first segment was compared with its summary (`wrong_segment.py`).
            is_confirmed = segment is segments[0] and summary is not None and summary.size > segment.size
            is_inside = segments[0].base_offset < hole.first_offset < cleaned_by
            return hole.reason == MISSING and is_inside and not is_confirmed and hole.first_offset not in lost
    return False
