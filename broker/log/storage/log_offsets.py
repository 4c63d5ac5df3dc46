"""Where a log ends. Where it starts is in `log_start.py`."""

from ....proto.identifiers import Offset


class LogOffsets:
    """One per log, shared by its parts."""

    __slots__ = ("end", "truncations")

    def __init__(self, end: Offset) -> None:
        self.end = end
        self.truncations = 0  # a counter by which other threads notice that batches were replaced while they worked

    def move_end(self, offset: Offset) -> None:
        self.end = offset

    def count_truncation(self) -> None:
        self.truncations += 1
