"""Which dead letters of a queue or a service were sent back. Pure.

A consumer group holds this. Its offset in a partition says how far `send-back` has come, and the offset's metadata
lists the dead letters before it that were skipped, and single ones that were sent back or discarded out of turn. So one
transaction stores all that, together with the jobs.
"""

import base64
import zlib
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Final, Self

from ..proto.dead_letter_headers import PROGRESS_PREFIX
from ..proto.errors import KafkaError
from .structs import OffsetAndMetadata

_LISTS: Final = ("skipped", "ahead", "discarded")
"""The sets of `Progress`. The metadata has each as "name:data", with spaces in between."""
_METADATA_LENGTH_MAX: Final = 4_096
"""The default of `offset.metadata.max.bytes`."""


@dataclass
class Progress:
    """How far `send-back` has come in one partition of a dead-letter topic."""

    end: int = 0
    skipped: set[int] = field(default_factory=set)  # all are below `end`
    ahead: set[int] = field(default_factory=set)  # sent back out of turn; none is below `end`
    discarded: set[int] = field(default_factory=set)  # in neither of the other sets

    @classmethod
    def of(cls, committed: OffsetAndMetadata) -> Self:
        """Reads a committed offset. Metadata that another tool has written is ignored."""
        end = committed.offset
        parts = (part.partition(":") for part in committed.metadata.split())
        texts = {name: text for name, _, text in parts}
        skipped, ahead, discarded = (_unpacked(texts.get(name, "")) for name in _LISTS)
        skipped = {offset for offset in skipped - discarded if offset < end}
        return cls(end, skipped, {offset for offset in ahead - discarded if offset >= end}, discarded)

    def to_commit(self) -> OffsetAndMetadata:
        """Returns the offset to commit.

        :raises KafkaError: too many were skipped or chosen singly
        """
        lists = zip(_LISTS, (self.skipped, self.ahead, self.discarded), strict=True)
        metadata = " ".join(f"{name}:{_packed(offsets)}" for name, offsets in lists if offsets)
        if len(metadata) > _METADATA_LENGTH_MAX:
            raise KafkaError(
                "no more dead letters can be skipped or chosen singly. Discard the oldest ones, or send their copies"
            )
        return OffsetAndMetadata(self.end, metadata)

    def is_sent_back(self, offset: int) -> bool:
        is_passed = offset < self.end and offset not in self.skipped and offset not in self.discarded
        return is_passed or offset in self.ahead

    def count_open(self, first: int, end: int) -> int:
        """Returns how many offsets in this range were neither sent back nor discarded."""
        unreached = range(max(first, self.end), end)
        done = sum(offset in unreached for offset in self.ahead | self.discarded)
        return len(unreached) - done + sum(first <= offset < end for offset in self.skipped)

    def note(self, offset: int, *, is_sent: bool) -> None:
        """Notes that a dead letter was sent or skipped in its turn. One that was sent back earlier remains so."""
        if is_sent:
            self.skipped.discard(offset)
        elif offset >= self.end and offset not in self.ahead:
            self.skipped.add(offset)
        self.end = max(self.end, offset + 1)
        self.ahead = {later for later in self.ahead if later >= self.end}

    def note_single(self, offset: int) -> None:
        """Notes that a dead letter was sent out of turn. Those before it stay as they are."""
        self.skipped.discard(offset)
        if offset >= self.end:
            self.ahead.add(offset)

    def discard(self, offset: int) -> None:
        """Notes that a dead letter must never be sent back, unless that has happened already."""
        if not self.is_sent_back(offset):
            self.skipped.discard(offset)
            self.discarded.add(offset)

    def forget_before(self, first: int) -> None:
        """Drops the offsets that the log no longer has, because the metadata has a size limit."""
        for offsets in (self.skipped, self.ahead, self.discarded):
            offsets.difference_update([offset for offset in offsets if offset < first])

    def within(self, log: range) -> Progress:
        """Returns the progress for a log that has only these offsets. New dead letters will get those after them."""
        marks = (set(filter(log.__contains__, offsets)) for offsets in (self.skipped, self.ahead, self.discarded))
        return Progress(min(max(self.end, log.start), log.stop), *marks)


def _packed(offsets: set[int]) -> str:
    """Such dead letters come in runs, so their distances compress well."""
    steps = " ".join(str(offset - before) for before, offset in pairwise([0, *sorted(offsets)]))
    return base64.b64encode(zlib.compress(steps.encode())).decode()


def _unpacked(text: str) -> set[int]:
    try:
        steps = zlib.decompress(base64.b64decode(text)).split()
        return {offset for offset in accumulate(map(int, steps)) if offset >= 0}
    except ValueError, zlib.error:
        return set()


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
