"""Looks up where topics begin, just before a backup copies them.

For a small topic, these requests cost more than the copy. So one lookup also covers the topics that come next.
"""

import asyncio
import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from ...client.structs import TopicInfo
from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from .cut import Logs
from .reader import Reader, check_exists

FRESH_S: Final = 1.0
"""How long a lookup counts. Records that are deleted after it are noticed when they are read, and reported as a gap."""
PARTITIONS_MAX: Final = 200
"""The partitions of further topics in one lookup."""


class StartOffsets:
    """One per backup."""

    def __init__(self, reader: Reader, logs: Mapping[str, Logs]) -> None:
        self._reader = reader
        self._planned: dict[str, TopicInfo] = {}
        self._logs = logs
        self._starts: Mapping[TopicPartition, int] = {}
        self._fresh_until_s = -math.inf

    def plan(self, topics: Iterable[TopicInfo]) -> None:
        """Notes the topics that the backup will ask for, in their order."""
        self._planned = {topic.name: topic for topic in topics}

    async def of(self, topic: TopicInfo) -> dict[TopicPartition, int]:
        """Returns the start offset of each partition that the cut has of this topic.

        :raises KafkaError: the topic was deleted, or its leaders do not answer
        """
        self._planned.pop(topic.name, None)
        partitions = self._logs[topic.name].keys()
        if asyncio.get_running_loop().time() >= self._fresh_until_s or not partitions <= self._starts.keys():
            following = self._following()
            if not following or not await self._try_together([topic, *following]):
                await self._look_up([topic])
        return {partition: self._starts[partition] for partition in partitions}

    def _following(self) -> list[TopicInfo]:
        topics = []
        count = 0
        for topic in self._planned.values():
            count += len(topic.partitions)
            if count > PARTITIONS_MAX:
                break
            topics.append(topic)
        return topics

    async def _try_together(self, topics: Sequence[TopicInfo]) -> bool:
        """Returns False if one of them fails or is slow. Each is then looked up alone, so that only that one fails."""
        try:
            async with asyncio.timeout(FRESH_S):
                await self._look_up(topics)
        except KafkaError, TimeoutError:
            for topic in topics:
                self._planned.pop(topic.name, None)
            return False
        return True

    async def _look_up(self, topics: Sequence[TopicInfo]) -> None:
        await check_exists(self._reader.admin, *topics)  # or the consumer would wait for them
        partitions = [partition for topic in topics for partition in self._logs[topic.name]]
        self._starts = await self._reader.consumer.beginning_offsets(partitions)
        self._fresh_until_s = asyncio.get_running_loop().time() + FRESH_S
