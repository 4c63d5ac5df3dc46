"""Tells a topic that was deleted during a backup from one that a broker does not know yet.

Both are missing from that broker's metadata. The broker that took the cut knew all of its topics, so its word counts.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

from ...client.admin import AsyncAdmin
from ...client.structs import TopicInfo
from ...proto.cuts_pb2 import TakeCutResponse
from ...proto.errors import KafkaError, UnknownTopicOrPartitionError

DELETED: Final = "it was deleted during the backup"
_PAUSE_S: Final = 1


@dataclass(frozen=True, slots=True)
class TopicWatch:
    """One per backup. Without a cut, it asks any broker."""

    admin: AsyncAdmin
    cut: TakeCutResponse | None = None

    @property
    def _broker_id(self) -> int | None:
        return None if self.cut is None else self.cut.broker_id

    async def list_topics(self) -> list[TopicInfo]:
        """Returns the topics of the cluster. Of those in the cut, it lacks only the ones that were deleted since."""
        topics = await self.admin.describe_topics()
        listed = {(topic.topic_id.bytes, info.partition) for topic in topics for info in topic.partitions}
        if self.cut is None or all((log.topic_id, log.partition) in listed for log in self.cut.partitions):
            return topics
        return await self.admin.describe_topics(broker_id=self._broker_id)

    async def is_deleted(self, topic: TopicInfo) -> bool:
        """Returns True if the topic is known to be gone. Another one may have its name."""
        try:
            (now,) = await self.admin.describe_topics([topic.name], broker_id=self._broker_id)
        except KafkaError as error:
            return isinstance(error, UnknownTopicOrPartitionError)
        return now.topic_id != topic.topic_id

    @asynccontextmanager
    async def until_deleted(self, topic: TopicInfo) -> AsyncIterator[None]:
        """Ends the block when the topic is deleted, because clients would wait for it until they time out.

        :raises UnknownTopicOrPartitionError: it was deleted
        """

        async def watch() -> None:
            is_deleted = False
            while not is_deleted:
                await asyncio.sleep(_PAUSE_S)
                is_deleted = await self.is_deleted(topic)
            scope.reschedule(0)

        try:
            async with asyncio.timeout(None) as scope:
                watcher = asyncio.create_task(watch())
                try:
                    yield
                finally:
                    watcher.cancel()
        except TimeoutError:
            if scope.expired():
                raise UnknownTopicOrPartitionError(DELETED) from None
            raise
