"""Warns a new group that skips records only because "latest" is the default of `auto_offset_reset`.

People often write some records, start their first consumer, and see nothing happen.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Mapping

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ...transport.background import start_task
from ...transport.cancellation import end_tasks
from ..network.cluster_client import ClusterClient
from ..structs import EARLIEST, LATEST, OffsetAndTimestamp
from .config import ConsumerConfig
from .fetcher import ISOLATION_LEVELS
from .offset_lookup import look_up_offsets

logger = logging.getLogger(__name__)


class SkippedRecords:
    """Counts them in the background, and warns once for each topic. It runs on the consumer's event loop."""

    def __init__(self, config: ConsumerConfig, cluster: ClusterClient) -> None:
        self._config = config
        self._cluster = cluster
        self._uncounted: dict[TopicPartition, int | None] = {}
        self._warned_topics: set[str] = set()
        self._counting: asyncio.Task[None] | None = None

    def note(self, partition: TopicPartition, end_offset: int | None) -> None:
        """Notes that a group starts a partition at its end. `end_offset` is None if that is not known yet."""
        if self._config.has_chosen_offset_reset or partition.topic in self._warned_topics or end_offset == 0:
            return
        self._uncounted[partition] = end_offset
        if self._counting is None or self._counting.done():
            self._counting = start_task(self._count(), name="count-skipped-records")

    async def close(self) -> None:
        """Stops counting."""
        await end_tasks(self._counting)

    async def _count(self) -> None:
        await asyncio.sleep(0)  # an eager task would begin before the other partitions of the assignment are noted
        while self._uncounted:
            known_ends, self._uncounted = self._uncounted, {}
            ends = {partition: end for partition, end in known_ends.items() if end is not None}
            ends |= await self._look_up(dict.fromkeys(known_ends.keys() - ends.keys(), LATEST))
            starts = await self._look_up(dict.fromkeys(ends, EARLIEST))
            counts: Counter[str] = Counter()
            for partition, start in starts.items():
                counts[partition.topic] += max(0, ends[partition] - start)
            for topic, count in counts.items():
                if count and topic not in self._warned_topics:
                    self._warn(topic, count)

    async def _look_up(self, timestamps: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Returns those of the offsets that can be found in time."""
        offsets: dict[TopicPartition, int] = {}

        def remember(partition: TopicPartition, result: OffsetAndTimestamp | None) -> None:
            if result is not None:
                offsets[partition] = result.offset

        try:
            await look_up_offsets(
                self._cluster,
                timestamps,
                isolation_level=ISOLATION_LEVELS[self._config.isolation_level],
                timeout_ms=self._config.default_api_timeout_ms,
                on_found=remember,
            )
        except KafkaError as error:
            logger.info("skipped_records_unknown group=%s error=%s", self._config.group_id, error)
        return offsets

    def _warn(self, topic: str, count: int) -> None:
        self._warned_topics.add(topic)
        logger.warning(
            "group_skips_records group=%s topic=%s records=%d: the group has no committed offset, so it starts at the "
            "end. New groups read such records with auto_offset_reset='earliest'; to go back now, stop this one and "
            "run `klamm groups reset-offsets`. If you want only new records, pass auto_offset_reset='latest'",
            self._config.group_id,
            topic,
            count,
        )
