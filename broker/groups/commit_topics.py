"""Which topic a committed offset is for. Consumers commit by name, and a topic may be deleted and created again.

The leader epoch of the last record that the consumer read tells which topic it means: a topic begins with a higher
epoch than all earlier topics of its name have reached. If this broker does not know that epoch yet, it may not know the
topic either. The offset would be stored for the old topic, and lost. So the broker first makes sure that its metadata
are not older than the commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Final

from ...cluster.clock import Clock
from ...cluster.image import MetadataImage
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicId
from ..coordination.metadata_refresh import MetadataRefresh
from .group_request import OffsetToCommit

_UNNOTICED_MS: Final = 5 * 60 * 1000
"""The longest time for which consumers do not notice that a topic was deleted: the default of metadata.max.age.ms."""
_LOOKS: Final = 5
_LOOK_MS: Final = 20
"""Metadata usually arrive within this time. The controllers are asked only then: that goes through their log."""


class CommitTopics:
    """Judges commits by this broker's metadata. Lives on one event loop."""

    def __init__(self, clock: Clock, image: Callable[[], MetadataImage], refresh: MetadataRefresh) -> None:
        self._clock = clock
        self._image = image
        self._refresh = refresh
        self._deleted_ms: dict[str, int] = {}  # when topics were deleted, by name; the latest only

    async def knows(self, offsets: Sequence[OffsetToCommit]) -> bool:
        """Waits until this broker knows all that the sender of these offsets knew. False: it cannot find out now."""
        for _ in range(_LOOKS):
            if not self._is_behind(offsets):
                return True
            await asyncio.sleep(_LOOK_MS / 1000)
        return await self._refresh.wait()

    def _is_behind(self, offsets: Sequence[OffsetToCommit]) -> bool:
        """Returns True if an offset has a leader epoch that is not known here.

        It may be wrong: some clients make epochs up.
        """
        topics = self._image().topics
        for offset in offsets:
            if offset.leader_epoch is None or (topic := topics.get(offset.topic)) is None:
                continue
            partitions = topic.partitions
            number = offset.partition
            if 0 <= number < len(partitions) and offset.leader_epoch > partitions[number].leader_epoch:
                return True
        return False

    def deleted(self, names: Iterable[str]) -> None:
        """The topics with these names are gone in the newest metadata."""
        gone = dict.fromkeys(names, self._clock.monotonic_ms())
        if gone:
            self._deleted_ms = {name: ms for name, ms in self._deleted_ms.items() if self._is_recent(ms)} | gone

    def _is_recent(self, deleted_ms: int) -> bool:
        return self._clock.monotonic_ms() - deleted_ms < _UNNOTICED_MS

    def settled(self, offsets: Sequence[OffsetToCommit]) -> list[ErrorCode | None]:
        """Returns the answer for each offset that is not written; None for all others.

        NONE for an offset of a deleted topic: it is ignored, because the old topic has no offsets any more.
        """
        return [self._settled(offset) for offset in offsets]

    def _settled(self, offset: OffsetToCommit) -> ErrorCode | None:
        error = self.unknown(offset.topic, offset.partition, offset.topic_id)
        if error is not ErrorCode.NONE:
            return error
        partition = self._image().topics[offset.topic].partitions[offset.partition]
        is_of_deleted_topic = offset.leader_epoch is not None and offset.leader_epoch < partition.first_leader_epoch
        return ErrorCode.NONE if is_of_deleted_topic else None

    def without_unset_epoch(self, offset: OffsetToCommit, is_member: bool) -> OffsetToCommit:
        """Some clients send 0 for an unknown leader epoch. In a topic that begins above 0, all their commits would be
        lost: those of Sarama 1.41 to 1.42.0, and of programs that leave out franz-go's `EpochOffset.Epoch`.

        But 0 is also the true epoch of most first topics of a name. So it counts if the sender is a member, and a topic
        of this name was deleted just now. A tool may set the offsets of a new topic at once, and does not repeat it.
        """
        if offset.leader_epoch != 0 or self.unknown(offset.topic, offset.partition):
            return offset
        if self._image().topics[offset.topic].partitions[offset.partition].first_leader_epoch == 0:
            return offset
        deleted_ms = self._deleted_ms.get(offset.topic) if is_member else None
        if deleted_ms is not None and self._is_recent(deleted_ms):
            return offset
        # client case: leader-epoch-0
        return replace(offset, leader_epoch=None)

    def unknown(self, name: str, partition: int, topic_id: TopicId | None = None) -> ErrorCode:
        """Returns the error if there is no such partition, or if the name belongs to a topic other than `topic_id`."""
        topic = self._image().topics.get(name)
        if topic_id is not None and (topic is None or topic.topic_id != topic_id):
            return ErrorCode.UNKNOWN_TOPIC_ID
        known = topic is not None and 0 <= partition < len(topic.partitions)
        return ErrorCode.NONE if known else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
