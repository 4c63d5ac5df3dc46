"""Decides whether the Metadata request that has created a topic may describe it at once.

Apache Kafka answers that request with UNKNOWN_TOPIC_OR_PARTITION, and clients ask again 100 ms later. Klamm saves them
this wait, except in two cases:

* A topic of this name was deleted a moment ago. Clients ask for it to see that it is gone.
* A leader does not know the topic yet. It would refuse the first records, which a producer without retries or acks
  loses, and one without idempotence may send again out of order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from ...cluster.clock import Clock
from ...cluster.image import MetadataImage
from ...proto.identifiers import BrokerId, TopicPartition

DELETED_MS: Final = 60_000
LEADERS_SECONDS_MAX: Final = 0.1
"""After this time the client would have asked again."""
_PAUSE_SECONDS: Final = 0.003

AskLeaders = Callable[[MetadataImage, Collection[TopicPartition]], Awaitable[Collection[TopicPartition]]]
"""Returns those of the partitions whose leaders know that they lead."""


class NewTopics:
    """Lives on the broker's event loop."""

    def __init__(self, broker_id: BrokerId, clock: Clock, ask_leaders: AskLeaders) -> None:
        self._broker_id = broker_id
        self._clock = clock
        self._ask_leaders = ask_leaders
        self._image = MetadataImage.empty()
        self._deleted_ms: dict[str, int] = {}  # when topics were deleted, by name

    def metadata_applied(self, image: MetadataImage) -> None:
        """Notes which topics were deleted."""
        old, self._image = self._image.topic_names, image
        if old is not image.topic_names and (gone := old.keys() - image.topic_names.keys()):
            recent = {name: ms for name, ms in self._deleted_ms.items() if self._was_just_deleted(name)}
            self._deleted_ms = recent | dict.fromkeys((old[each] for each in gone), self._clock.monotonic_ms())

    async def may_describe(self, image: MetadataImage, names: Collection[str]) -> bool:
        """True if clients may hear of these topics, which `image` has. Waits a moment for their leaders."""
        if any(map(self._was_just_deleted, names)):
            return False
        unconfirmed = {
            TopicPartition(name, number)
            for name in names
            for number, partition in enumerate(image.topics[name].partitions)
            if partition.leader != self._broker_id
        }
        try:
            async with asyncio.timeout(LEADERS_SECONDS_MAX):
                while unconfirmed:
                    unconfirmed = unconfirmed.difference(await self._ask_leaders(image, unconfirmed))
                    if unconfirmed:
                        await asyncio.sleep(_PAUSE_SECONDS)
        except TimeoutError:
            return False
        return True

    def _was_just_deleted(self, name: str) -> bool:
        deleted_ms = self._deleted_ms.get(name)
        return deleted_ms is not None and self._clock.monotonic_ms() - deleted_ms < DELETED_MS
