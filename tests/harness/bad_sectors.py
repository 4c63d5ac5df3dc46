"""The unreadable parts of a simulated file: reading one gives EIO, until it is written again or truncated."""

import errno
import os


class BadSectors:
    """One per file. Positions are in bytes, and ranges are half open."""

    def __init__(self) -> None:
        self.ranges: list[tuple[int, int]] = []

    def check(self, begin: int, end: int, path: object) -> None:
        """:raises OSError: a part of this range cannot be read."""
        if any(first < end and begin < last for first, last in self.ranges):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))

    def written(self, begin: int, end: int) -> None:
        """This range can be read again."""
        parts = [part for first, last in self.ranges for part in ((first, min(last, begin)), (max(first, end), last))]
        self.ranges = [(first, last) for first, last in parts if first < last]

    def truncated(self, size: int) -> None:
        self.ranges = [(first, min(last, size)) for first, last in self.ranges if first < size]
