"""High watermarks of partitions of which this broker has no replica in sync, for the lag of its groups.

A scrape must not wait for other brokers. So it gets the cached values, and starts a refresh for the next scrape.
"""

import asyncio
from collections.abc import Callable

from ...base.background import start_task
from ...cluster.image import MetadataImage
from ...proto.identifiers import Offset, TopicPartition
from ...transport.cancellation import end_tasks
from ...transport.node_network import NodeNetwork
from ..replication.streams.high_watermarks import ask_leaders


class RemoteOffsets:
    """Lives on the broker's event loop."""

    def __init__(self, image: Callable[[], MetadataImage], network: NodeNetwork) -> None:
        self._image = image
        self._network = network
        self._known: dict[TopicPartition, Offset] = {}
        self._wanted: set[TopicPartition] = set()  # since the last refresh
        self._refreshing: asyncio.Task[None] | None = None

    def get(self, partition: TopicPartition) -> Offset | None:
        """Returns the offset that the leader has reported, or None if it was not asked yet.

        The next refresh asks it.
        """
        self._wanted.add(partition)
        return self._known.get(partition)

    def refresh(self) -> None:
        """Begins to ask the leaders, unless that is under way."""
        if self._wanted and (self._refreshing is None or self._refreshing.done()):
            wanted, self._wanted = self._wanted, set()
            self._refreshing = start_task(self._ask(wanted), name="remote-offsets")

    async def close(self) -> None:
        await end_tasks(self._refreshing)

    async def _ask(self, wanted: set[TopicPartition]) -> None:
        self._known = await ask_leaders(self._image(), wanted, self._network)
