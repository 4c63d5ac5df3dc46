"""Finds the leader of a partition, and paces the attempts while leaders move."""

import asyncio
from collections.abc import Callable
from typing import Final

from ...base.backoff import Backoff
from ...base.timeouts import GrowingTimeouts
from ...cluster.image import MetadataImage, TopicImage
from ...proto.errors import KafkaError, LeaderNotAvailableError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicIdPartition
from .links import Link, Links

ATTEMPT_MS: Final = 5_000
"""After this time without a response, the request goes to whichever broker leads by then. It grows."""
_FIRST_PAUSE_MS: Final = 10
_PAUSE_MS_MAX: Final = 250


def peer_backoff() -> Backoff:
    """Returns the pauses between attempts to reach another broker."""
    return Backoff(_FIRST_PAUSE_MS, _PAUSE_MS_MAX)


class Retries:
    """The attempts of one request. Its timeout starts when this object is created."""

    def __init__(self, timeout_ms: int) -> None:
        self._backoff = peer_backoff()
        self._now_s = asyncio.get_running_loop().time
        self._ends_s = self._now_s() + timeout_ms / 1000

    @property
    def left_ms(self) -> int:
        return max(0, round((self._ends_s - self._now_s()) * 1000))

    @property
    def has_time_left(self) -> bool:
        """True if another attempt fits in after the next pause."""
        return self.left_ms > 2 * self._backoff.upcoming_ms

    async def pause(self) -> None:
        """Waits until the next attempt is due, even if time is up."""
        await self._backoff.pause()

    async def pause_or_raise(self, error: KafkaError) -> None:
        """Waits until the next attempt is due.

        :raises KafkaError: `error`, if it is permanent or time is up.
        """
        if not error.retriable or not self.has_time_left:
            raise error
        await self.pause()


class Routing:
    """Finds topics and leaders in this broker's current metadata."""

    def __init__(self, image: Callable[[], MetadataImage], links: Links) -> None:
        self._image = image
        self._links = links
        self.timeouts: Final = GrowingTimeouts()

    def topic_of(self, partition: TopicIdPartition) -> TopicImage:
        """Returns the topic of a partition.

        :raises UnknownTopicOrPartitionError: the topic was deleted, or never had this partition.
        """
        topic = self._image().topic_by_id(partition.topic_id)
        if topic is None:
            raise UnknownTopicOrPartitionError("the topic was deleted")
        return self.topic_with(topic.name, partition.partition)

    def topic_with(self, name: str, partition: int) -> TopicImage:
        """Returns the topic with this name, which must have the partition.

        :raises UnknownTopicOrPartitionError: there is no such topic, or it lacks the partition.
        """
        topic = self._image().topics.get(name)
        if topic is None:
            raise UnknownTopicOrPartitionError(f"there is no topic {name}")
        if not 0 <= partition < len(topic.partitions):
            last = len(topic.partitions) - 1
            raise UnknownTopicOrPartitionError(f"the topic {name} has the partitions 0 to {last}, not {partition}")
        return topic

    def to_leader(self, topic: str, partition: int) -> Link:
        """Returns a link to the leader of a partition.

        :raises KafkaError: the partition does not exist, or has no leader that could be reached.
        """
        leader = self.topic_with(topic, partition).partitions[partition].leader
        if leader is None:
            raise LeaderNotAvailableError(f"{topic}-{partition} has no leader at the moment")
        return self._links.to(leader)
