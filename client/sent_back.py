"""Which dead letters of a queue or a service were sent back. Pure.

A consumer group holds this. Its offset in a partition says how far `send-back` has come, and the offset's metadata
lists the dead letters before it that were skipped. So one transaction stores both, together with the jobs.
"""

from __future__ import annotations

import base64
import zlib
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Final, Self

from ..proto.dead_letter_headers import PROGRESS_PREFIX
from ..proto.errors import KafkaError
from .structs import OffsetAndMetadata

_SKIPPED: Final = "skipped:"
_METADATA_LENGTH_MAX: Final = 4_096
"""The default of `offset.metadata.max.bytes`."""


@dataclass
class Progress:
    """How far `send-back` has come in one partition of a dead-letter topic."""

    end: int = 0
    skipped: set[int] = field(default_factory=set)  # all are below `end`

    @classmethod
    def of(cls, committed: OffsetAndMetadata) -> Self:
        """Reads a committed offset. Metadata that another tool has written is ignored."""
        try:
            steps = zlib.decompress(base64.b64decode(committed.metadata.removeprefix(_SKIPPED))).split()
            skipped = {offset for offset in accumulate(map(int, steps)) if 0 <= offset < committed.offset}
        except ValueError, zlib.error:
            skipped = set()
        return cls(committed.offset, skipped)

    def to_commit(self) -> OffsetAndMetadata:
        """Returns the offset to commit. Skipped dead letters come in runs, so their distances compress well.

        :raises KafkaError: too many were skipped
        """
        if not self.skipped:
            return OffsetAndMetadata(self.end)
        steps = " ".join(str(offset - before) for before, offset in pairwise([0, *sorted(self.skipped)]))
        metadata = _SKIPPED + base64.b64encode(zlib.compress(steps.encode())).decode()
        if len(metadata) > _METADATA_LENGTH_MAX:
            raise KafkaError("no more dead letters can be skipped. Discard the skipped ones, or send their copies")
        return OffsetAndMetadata(self.end, metadata)

    def is_sent_back(self, offset: int) -> bool:
        return offset < self.end and offset not in self.skipped

    def count_open(self, first: int, end: int) -> int:
        """Returns how many offsets in this range were not sent back."""
        return max(0, end - max(first, self.end)) + sum(first <= offset < end for offset in self.skipped)

    def note(self, offset: int, *, is_sent: bool) -> None:
        """Notes that a dead letter was sent or skipped. One that was sent back earlier remains so."""
        if is_sent:
            self.skipped.discard(offset)
        elif offset >= self.end:
            self.skipped.add(offset)
        self.end = max(self.end, offset + 1)


def owner_of(group_id: str) -> str | None:
    """Returns the queue or service whose progress a group holds, or None for any other group."""
    return group_id.removeprefix(PROGRESS_PREFIX) if group_id.startswith(PROGRESS_PREFIX) else None


def progress_group_text(group_id: str) -> str:
    """Returns what a user must know before changing such a group, or "" for any other group."""
    owner = owner_of(group_id)
    if owner is None:
        return ""
    return (
        f"The group {group_id} is part of {owner}, and records which of its dead letters were sent back. "
        "Without its offsets, jobs that were already retried would be offered again."
    )
