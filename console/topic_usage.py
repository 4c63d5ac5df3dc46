"""How topics are used: their records, their size and their groups.

A page must not wait for a broker that hangs. So each figure has a time limit, and is None if it is not known by then.
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakKeyDictionary

from ..client import AsyncAdmin
from ..client.structs import EARLIEST, LATEST, PartitionTiers, TopicInfo
from ..operations.lag import GroupProgress
from ..operations.offsets import OffsetsByTime, offsets_by_time_within
from ..operations.partitions import name_of
from ..operations.topic_sizes import topic_sizes
from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from .site import OFFSETS_MS_MAX
from .watch.group_lags import in_portions, progress_of

_GROUPS_AT_ONCE: Final = 16
_MANY_GROUPS: Final = 500
_KEPT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class Offsets:
    """The first and the next offset of the partitions whose leaders have answered."""

    of: Mapping[TopicPartition, OffsetsByTime]

    def at(self, topic: str, partition: int, time: int) -> int | None:
        return self.of.get(TopicPartition(topic, partition), {}).get(time)

    def records(self, topic: TopicInfo) -> int | None:
        """Returns the number of offsets between start and end.

        They include markers, and records that compaction has removed.
        """
        count = 0
        for partition in topic.partitions:
            start = self.at(topic.name, partition.partition, EARLIEST)
            end = self.at(topic.name, partition.partition, LATEST)
            if start is None or end is None:
                return None
            count += max(0, end - start)
        return count


@dataclass(slots=True)
class Readers:
    """The groups that read each topic, among those that the visitor may see."""

    by_topic: dict[str, dict[str, GroupProgress]] = field(default_factory=dict)
    is_complete: bool = False
    group_count: int = 0
    asked_s: float = field(default_factory=time.monotonic)

    def add(self, group_id: str, progress: GroupProgress) -> None:
        self.group_count += 1
        for topic in progress.topics:
            self.by_topic.setdefault(topic, {})[group_id] = progress

    def of(self, topic: str) -> list[str]:
        return sorted(self.by_topic.get(topic, ()))


_KEPT_READERS: Final = WeakKeyDictionary[AsyncAdmin, Readers]()
"""By client, so that visitors never get an answer that was given with other permissions."""


async def offsets_of(admin: AsyncAdmin, topics: Sequence[TopicInfo]) -> Offsets:
    led = [name_of(partition) for topic in topics for partition in topic.partitions if partition.leader is not None]
    with suppress(KafkaError):  # a topic has just been deleted, or the visitor has lost a permission
        return Offsets(await offsets_by_time_within(admin, led, [EARLIEST, LATEST], OFFSETS_MS_MAX))
    return Offsets({})


async def tiers_of(admin: AsyncAdmin, topic: TopicInfo) -> dict[int, PartitionTiers]:
    """Returns the tiers by partition. It is empty if the topic is not tiered."""
    led = [name_of(partition) for partition in topic.partitions if partition.leader is not None]
    with suppress(KafkaError):
        return {
            name.partition: tiers for name, tiers in (await admin.describe_tiers(led, within_ms=OFFSETS_MS_MAX)).items()
        }
    return {}


async def sizes_of(admin: AsyncAdmin, topics: Sequence[TopicInfo]) -> dict[str, int]:
    """Returns the sizes of the topics, without the unknown ones."""
    with suppress(KafkaError):  # it takes the permission to describe the cluster
        return topic_sizes(topics, await admin.describe_log_dirs(within_ms=OFFSETS_MS_MAX))
    return {}


async def recent_readers_of(admin: AsyncAdmin) -> Readers:
    """Returns `readers_of`, or with many groups a recent result. Each sort and filter would ask them all again."""
    readers = _KEPT_READERS.get(admin)
    if readers is None or time.monotonic() - readers.asked_s > _KEPT_S:
        readers = await readers_of(admin)
        if readers.is_complete and readers.group_count > _MANY_GROUPS:
            _KEPT_READERS[admin] = readers
    return readers


async def readers_of(admin: AsyncAdmin) -> Readers:
    """Finds the groups that read topics.

    No request names the groups of a topic, so every group is asked for its offsets.
    """
    readers = Readers()
    with suppress(KafkaError, TimeoutError):
        async with asyncio.timeout(OFFSETS_MS_MAX / 1000):
            waiting = in_portions(await admin.list_consumer_groups(), _GROUPS_AT_ONCE)

            async def ask_some() -> None:
                for portion in waiting:
                    for group_id, progress in (await progress_of(admin, portion)).items():
                        readers.add(group_id, progress)

            failures = await asyncio.gather(*(ask_some() for _ in range(_GROUPS_AT_ONCE)), return_exceptions=True)
        for failure in filter(None, failures):
            raise failure
        readers.is_complete = True
    return readers
