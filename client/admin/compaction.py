"""Whether a topic is compacted, and whether more partitions would then move its keys away from their records."""

from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from ...proto.errors import TopicAuthorizationFailedError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicPartition
from ..strategies.placement import CLEANUP_POLICY, is_compacted
from ..structs import (
    EARLIEST,
    LATEST,
    ConfigEntry,
    ConfigResource,
    ConfigResourceType,
    OffsetAndTimestamp,
    Partition,
    TopicInfo,
)


class TopicDescriber(Protocol):
    """The methods of `AsyncAdmin` that this module uses."""

    async def describe_topics(self, topics: list[str], /) -> list[TopicInfo]: ...

    async def describe_configs(self, resources: Iterable[ConfigResource], /) -> Mapping[Any, list[ConfigEntry]]: ...

    async def list_offsets(
        self, partitions: Mapping[Partition, int], /
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]: ...


async def compaction_of(admin: TopicDescriber, topic: str) -> bool | None:
    """Returns whether a topic is compacted, or None if the user may not see its settings. A missing topic is not."""
    try:
        (entries,) = (await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])).values()
    except TopicAuthorizationFailedError:
        return None
    except UnknownTopicOrPartitionError:
        return False
    return is_compacted({entry.name: entry.value for entry in entries})


async def reason_not_to_add_partitions(
    admin: TopicDescriber, topic: str, count: int, changes: Mapping[str, str | None] | None = None
) -> str | None:
    """Returns a refusal if growing to `count` partitions would move the keys of a compacted topic that has records.

    A topic whose settings the user may not see is refused too, because it may be compacted.

    :param changes: the settings that are changed at the same time
    """
    if changes and changes.get(CLEANUP_POLICY) is not None:
        compacted: bool | None = is_compacted(changes)
    else:
        compacted = await compaction_of(admin, topic)
    if compacted is False:
        return None
    (described,) = await admin.describe_topics([topic])
    if count <= len(described.partitions):
        return None
    if all(partition.leader is not None for partition in described.partitions):  # any other may have records
        names = [TopicPartition(topic, partition.partition) for partition in described.partitions]
        starts, ends = [await admin.list_offsets(dict.fromkeys(names, at)) for at in (EARLIEST, LATEST)]
        if all((start := starts[name]) and (end := ends[name]) and start.offset == end.offset for name in names):
            return None
    if compacted is None:
        return (
            f"the topic {topic!r} has records, and without DescribeConfigs on it, you cannot see whether it is "
            "compacted. If it is, most keys would go to another partition, where new values and tombstones cannot "
            "replace the old records. Ask for that permission"
        )
    return (
        f"the compacted topic {topic!r} has records. With more partitions, most keys would go to another one, where "
        "new values and tombstones cannot replace the old records. Copy the records into a new topic instead"
    )
