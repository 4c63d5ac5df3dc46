"""The methods of Admin and AsyncAdmin for delayed records (`proto/delays.py`)."""

from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from typing import Final

from ...proto.delays import BINDING, INBOX_SUFFIX, LADDER_SUFFIX, LEVELS, REQUIRED_SETTINGS, SIZE_LIMITS
from ...proto.errors import InvalidTopicError, TopicAlreadyExistsError, UnknownTopicOrPartitionError
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX, TopicPartition
from ..structs import (
    EARLIEST,
    LATEST,
    ConfigEntry,
    ConfigResource,
    ConfigResourceType,
    CreatedTopic,
    NewTopic,
    TopicInfo,
)
from .share_groups import AsyncShareGroupAdmin

_SEGMENTS: Final = {"segment.ms": "3600000", "segment.bytes": str(RECORD_BATCH_BYTES_MAX)}
"""Moved records leave the disk only with their segment."""
COUNT_MS_MAX: Final = 2_000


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

        :param topics: the names of the topics that the records were sent to. One without delays adds nothing to the
            count.
        """
        return await count_scheduled_in(self, topics, await self.describe_topics())

    async def ensure_delays(self, topic: str) -> None:
        """Creates the two topics in which the delayed records of `topic` wait, unless they exist.

        It can be called again at any time. To create them, you also need Write and DescribeConfigs on `topic`.

        :param topic: the name of the topic that producers send the delayed records to
        :raises UnknownTopicOrPartitionError: the topic does not exist
        :raises InvalidTopicError: an ordinary topic has one of the names, or a deleted topic has left its own behind
        """
        (target,) = await self.describe_topics([topic])
        for name in (topic + LADDER_SUFFIX, topic + INBOX_SUFFIX):  # producers need only the inbox, so it comes last
            existing = await find_topic(self, name) or await create_topic(self, await _new_topic(self, name, target))
            if existing is not None and existing.delays_for != target.topic_id:
                ordinary = "is an ordinary topic: delete it, or set the queue up without delays"
                left = f"belongs to a topic that was deleted: delete it too, or give it {BINDING}={target.topic_id}"
                raise InvalidTopicError(
                    f"{topic!r} needs {name!r} for delays, which {left if existing.delays_for else ordinary}"
                )


async def _new_topic(admin: AsyncDelayAdmin, name: str, target: TopicInfo) -> NewTopic:
    resource = ConfigResource(ConfigResourceType.TOPIC, target.name)
    is_ladder = name.endswith(LADDER_SUFFIX)
    entries = (await admin.describe_configs([resource]))[resource]
    shared = ("compression.type", "min.insync.replicas", *SIZE_LIMITS)
    settings = {
        entry.name: entry.value for entry in entries if entry.source == "TOPIC" and entry.name in shared and entry.value
    }
    if is_ladder:  # it must keep what it has, even if the limits are lowered
        settings |= dict.fromkeys(SIZE_LIMITS, str(RECORD_BATCH_BYTES_MAX))
    settings |= {**REQUIRED_SETTINGS, **_SEGMENTS, BINDING: str(target.topic_id)}
    return NewTopic(name, LEVELS if is_ladder else 1, len(target.partitions[0].replicas), topic_configs=settings)


async def count_scheduled_in(
    admin: AsyncDelayAdmin, topics: Collection[str], described: Iterable[TopicInfo]
) -> int | None:
    """Does the work of `count_scheduled`, for a caller that has the descriptions of all delay topics already."""
    delay_topics = [topic for topic in described if topic.delays_for and topic.main_topic in topics]
    names = [TopicPartition(topic.name, info.partition) for topic in delay_topics for info in topic.partitions]
    count = 0
    for sign, which in ((-1, EARLIEST), (1, LATEST)):  # in this order, because a move appends before it deletes
        offsets = await admin.list_offsets(dict.fromkeys(names, which), within_ms=COUNT_MS_MAX)
        if len(offsets) < len(names):
            return None
        count += sign * sum(position.offset for position in offsets.values() if position)
    return count


async def find_topic(admin: AsyncDelayAdmin, name: str) -> TopicInfo | None:
    """Returns the topic, or None if it does not exist."""
    with suppress(UnknownTopicOrPartitionError):
        return (await admin.describe_topics([name]))[0]
    return None


async def create_topic(admin: AsyncDelayAdmin, topic: NewTopic) -> TopicInfo | None:
    """Creates a topic. Returns its description only if somebody else has created it first.

    Either way, the broker that answers then knows the topic.
    """
    with suppress(TopicAlreadyExistsError):
        await admin.create_topics([topic])
        return None
    return (await admin.describe_topics([topic.name]))[0]
