"""A place between the records of a topic. A page of results lies between two, and Live goes on from one."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, override

from ..client.structs import TopicInfo

_TEXT: Final = re.compile(r"[0-9a-f]{32}\.[0-9]{1,18}(\.[0-9]{0,18})*")


@dataclass(frozen=True, slots=True)
class Position:
    """An offset for each partition. Records before it are older, and all others are newer."""

    topic_id: str
    time_ms: int
    """Stands in for the offset of a partition that could not be read when the search began."""
    offsets: tuple[int | None, ...]

    @classmethod
    def at_time(cls, topic: TopicInfo, time_ms: int) -> Position:
        """Returns a position whose offsets are not known yet."""
        return cls(topic.topic_id.hex, time_ms, (None,) * len(topic.partitions))

    @classmethod
    def parse(cls, text: str) -> Position:
        """Reads the result of `str`.

        :raises ValueError: the text has another form
        """
        if not _TEXT.fullmatch(text):
            raise ValueError("this address is not one that the console has made; search again")
        topic_id, time_ms, *offsets = text.split(".")
        return cls(topic_id, int(time_ms), tuple(int(offset) if offset else None for offset in offsets))

    @override
    def __str__(self) -> str:
        offsets = ("" if offset is None else str(offset) for offset in self.offsets)
        return ".".join((self.topic_id, str(self.time_ms), *offsets))

    def offset(self, partition: int) -> int | None:
        """Returns None if only `time_ms` can tell. All records of a partition that was added later are newer."""
        return self.offsets[partition] if partition < len(self.offsets) else 0

    def moved(self, offsets: Mapping[int, int]) -> Position:
        """Returns this position with other offsets for some partitions."""
        count = max(len(self.offsets), max(offsets, default=-1) + 1)
        return replace(self, offsets=tuple(offsets.get(number, self.offset(number)) for number in range(count)))
