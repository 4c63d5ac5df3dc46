"""The offsets between which a log has records."""

from ....proto.identifiers import Offset


class LogOffsets:
    """One per log, shared by its parts."""

    __slots__ = ("end", "start", "truncations")

    def __init__(self, start: Offset, end: Offset) -> None:
        self.start = start
        self.end = end
        self.truncations = 0  # a counter by which other threads notice that batches were replaced while they worked

    def move_start(self, offset: Offset) -> None:
        self.start = offset

    def move_end(self, offset: Offset) -> None:
        self.end = offset

    def count_truncation(self) -> None:
        self.truncations += 1
