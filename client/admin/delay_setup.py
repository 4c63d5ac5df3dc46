"""The methods of Admin and AsyncAdmin for delayed records (`proto/delays.py`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final

from ...proto.delays import BINDING, INBOX_SUFFIX, LADDER_SUFFIX, LEVELS, REQUIRED_SETTINGS, SIZE_LIMITS
from ...proto.errors import InvalidTopicError, TopicAlreadyExistsError, UnknownTopicOrPartitionError
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX, TopicPartition
from ..consume.positions import EARLIEST, LATEST
from ..structs import ConfigEntry, ConfigResource, ConfigResourceType, CreatedTopic, NewTopic, TopicInfo
from .share_groups import AsyncShareGroupAdmin

_SEGMENTS: Final = {"segment.ms": "3600000", "segment.bytes": str(RECORD_BATCH_BYTES_MAX)}
"""Moved records leave the disk only with their segment."""
_COUNT_MS_MAX: Final = 2_000


class AsyncDelayAdmin(AsyncShareGroupAdmin):
    """A part of `AsyncAdmin`, which has the methods that are only declared here."""

    create_topics: Callable[..., Awaitable[list[CreatedTopic]]]
    delete_topics: Callable[..., Awaitable[None]]
    describe_topics: Callable[..., Awaitable[list[TopicInfo]]]
    describe_configs: Callable[..., Awaitable[dict[ConfigResource, list[ConfigEntry]]]]
    alter_configs: Callable[..., Awaitable[None]]

    async def count_scheduled(self, topics: Collection[str]) -> int | None:
        """Returns how many delayed records have not arrived in these topics yet, or None if a leader does not answer.

        A record that is being moved just then can count twice, but none is left out.
        """
        found = [each for each in await self.describe_topics() if each.delays_for and each.main_topic in topics]
        names = [TopicPartition(topic.name, each.partition) for topic in found for each in topic.partitions]
        count = 0
        for sign, which in ((-1, EARLIEST), (1, LATEST)):  # in this order, because a move appends before it deletes
            offsets = await self.list_offsets(dict.fromkeys(names, which), within_ms=_COUNT_MS_MAX)
            if len(offsets) < len(names):
                return None
            count += sign * sum(each.offset for each in offsets.values() if each)
        return count

    async def ensure_delays(self, topic: str) -> None:
        """Creates the two topics in which the delayed records of `topic` wait, unless they exist.

        It can be called again at any time. To create them, you also need Write and DescribeConfigs on `topic`.

        :raises UnknownTopicOrPartitionError: the topic does not exist
        :raises InvalidTopicError: an ordinary topic has one of the names, or records wait there for a deleted topic
        """
        (target,) = await self.describe_topics([topic])
        for name in (topic + LADDER_SUFFIX, topic + INBOX_SUFFIX):  # producers need only the inbox, so it comes last
            try:
                (found,) = await self.describe_topics([name])
            except UnknownTopicOrPartitionError:
                replicas, count = len(target.partitions[0].replicas), LEVELS if name.endswith(LADDER_SUFFIX) else 1
                settings = {key: value for key, value in (await _settings(self, name, target)).items() if value}
                with suppress(TopicAlreadyExistsError):  # somebody else was quicker
                    await self.create_topics([NewTopic(name, count, replicas, topic_configs=settings | _SEGMENTS)])
                    continue
                (found,) = await self.describe_topics([name])
            if found.delays_for != target.topic_id:
                await _take_over(self, found, target)


async def _settings(admin: AsyncDelayAdmin, name: str, target: TopicInfo) -> dict[str, str | None]:
    resource = ConfigResource(ConfigResourceType.TOPIC, target.name)
    own = {
        each.name: each.value for each in (await admin.describe_configs([resource]))[resource] if each.source == "TOPIC"
    }
    settings = {key: own.get(key) for key in ("min.insync.replicas", *SIZE_LIMITS)}
    if name.endswith(LADDER_SUFFIX):  # it must keep what it has, even if the limits are lowered
        settings |= dict.fromkeys(SIZE_LIMITS, str(RECORD_BATCH_BYTES_MAX))
    return {**settings, **REQUIRED_SETTINGS, BINDING: str(target.topic_id)}


async def _take_over(admin: AsyncDelayAdmin, found: TopicInfo, target: TopicInfo) -> None:
    """Binds what a deleted topic of the same name has left, if it is empty. Brokers refuse new records for it."""
    if found.delays_for is None:
        raise InvalidTopicError(
            f"the delays of {target.name!r} need the name of the ordinary topic {found.name!r}: delete it, or set the "
            "queue up without delays"
        )
    names = [(found.name, each.partition) for each in found.partitions]
    starts, ends = [await admin.list_offsets(dict.fromkeys(names, which)) for which in (EARLIEST, LATEST)]
    if any((start and start.offset) != ((end := ends[name]) and end.offset) for name, start in starts.items()):
        raise InvalidTopicError(
            f"{found.name!r} has delayed records for a topic {target.name!r} that was deleted. Delete it too, or give "
            f"it {BINDING}={target.topic_id} to deliver them to the new topic"
        )
    settings = await _settings(admin, found.name, target)
    await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, found.name, settings)])
