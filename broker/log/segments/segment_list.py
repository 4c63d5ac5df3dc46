"""The segments of one log, in order of their base offsets. There is always at least one; the last is the active one."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence

from ....proto.identifiers import Offset
from .segment import Segment


class SegmentList:
    """Segments with a look-up by offset, and the offset at which the last one ends."""

    def __init__(self, segments: Sequence[Segment], end_offset: Offset) -> None:
        self._segments = list(segments)
        self._bases = [segment.base_offset for segment in segments]
        self.active = segments[-1]
        self.end_offset = end_offset
        self.truncations = 0  # a counter by which other threads notice that batches were replaced while they worked

    def move_end(self, offset: Offset) -> None:
        """Notes the log end after an append or a truncation."""
        self.end_offset = offset

    def count_truncation(self) -> None:
        """Notes that batches were removed from the end, or replaced."""
        self.truncations += 1

    def __len__(self) -> int:
        return len(self._segments)

    def __iter__(self) -> Iterator[Segment]:
        return iter(self._segments)

    @property
    def base_offset(self) -> Offset:
        """Where the first segment begins."""
        return Offset(self._bases[0])

    @property
    def size_bytes(self) -> int:
        return sum(segment.size for segment in self._segments)

    @property
    def is_empty(self) -> bool:
        """True if the log holds no batch."""
        return len(self._segments) == 1 and not self.active.size

    def containing(self, offset: int) -> Segment:
        """Returns the segment that holds `offset`, or would hold it."""
        return self._segments[max(bisect_right(self._bases, offset) - 1, 0)]

    def from_offset(self, offset: int) -> list[Segment]:
        """Returns the segment that holds `offset`, and all after it."""
        return self._segments[max(bisect_right(self._bases, offset) - 1, 0) :]

    def ends(self, log_end_offset: Offset) -> list[Offset]:
        """Returns the end offset of each segment."""
        return [*(Offset(base) for base in self._bases[1:]), log_end_offset]

    def end_of(self, segment: Segment) -> int:
        """Returns the end of an inactive segment, which is the base offset of the next one."""
        return self._bases[bisect_right(self._bases, segment.base_offset)]

    def add(self, segment: Segment) -> None:
        """Appends a new active segment."""
        self._segments.append(segment)
        self._bases.append(segment.base_offset)
        self.active = segment

    def insert(self, segment: Segment) -> None:
        """Adds a segment that was missing before the active one."""
        index = bisect_right(self._bases, segment.base_offset)
        self._segments.insert(index, segment)
        self._bases.insert(index, segment.base_offset)

    def discard_after(self, segment: Segment, files: list[str]) -> None:
        """Discards the segments after this one, beginning with the last, so that a crash leaves a prefix of the log.
        Adds the files to be removed later to `files`.
        """
        while self._segments[-1] is not segment:
            files += self._segments[-1].discard()
            self._segments.pop()
            self._bases.pop()
        self.active = segment

    def replace_all(self, segment: Segment, files: list[str]) -> None:
        """Discards all segments, like `discard_after`, and creates `segment` in their place."""
        while self._segments:
            files += self._segments[-1].discard()
            self._segments.pop()
            self._bases.pop()
        self.add(segment)
        segment.create()

    def replace(self, old: Sequence[Segment], new: Segment) -> None:
        """Replaces `old`, which are consecutive segments, by `new`, which has the base offset of the first."""
        first = self._segments.index(old[0])
        self._segments[first : first + len(old)] = [new]
        self._bases[first : first + len(old)] = [new.base_offset]

    def holds(self, run: Sequence[Segment]) -> bool:
        """Returns True if the log still has these segments in this order, and none is the active one."""
        if run[0] not in self._segments or self.active in run:
            return False
        first = self._segments.index(run[0])
        return self._segments[first : first + len(run)] == list(run)

    def drop_first(self, files: list[str]) -> None:
        """Removes the first segment from the log. Adds the files to be removed later to `files`.

        :raises OSError: the disk failed; the segment is still there.
        """
        files += self._segments[0].rename_deleted()
        self._segments.pop(0)
        self._bases.pop(0)
