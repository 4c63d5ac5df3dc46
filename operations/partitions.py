"""Lists the partitions of a cluster, and selects those that an operation is about."""

from collections.abc import Iterable, Mapping, Sequence, Set
from typing import TYPE_CHECKING

from ..base.spelling import did_you_mean
from ..client.structs import PartitionInfo, TopicInfo
from ..proto.errors import UnknownTopicOrPartitionError
from ..proto.identifiers import TopicPartition

if TYPE_CHECKING:
    from ..client.admin import Admin

Scope = Mapping[str, Set[int]]
"""Topics and their partitions. An empty set means all partitions of the topic."""


def all_partitions(admin: Admin) -> list[PartitionInfo]:
    """Returns the partitions of all topics."""
    return [partition for topic in admin.describe_topics() for partition in topic.partitions]


def name_of(partition: PartitionInfo) -> TopicPartition:
    """Returns the topic and number of a partition."""
    return TopicPartition(partition.topic, partition.partition)


def partitions_of(names: Iterable[str], topics: Mapping[str, TopicInfo]) -> list[TopicPartition]:
    """Returns all partitions of those named topics that are among `topics`."""
    return [name_of(partition) for name in names if name in topics for partition in topics[name].partitions]


def is_in_scope(partition: TopicPartition, scope: Scope | None) -> bool:
    """Returns True if the scope includes the partition. None includes all."""
    if scope is None:
        return True
    numbers = scope.get(partition.topic)
    return numbers is not None and (not numbers or partition.partition in numbers)


def select_partitions(partitions: Sequence[PartitionInfo], scope: Scope | None) -> list[PartitionInfo]:
    """Returns the partitions in the scope. None selects all.

    :raises UnknownTopicOrPartitionError: the scope names a topic or partition that is not among them
    """
    known: dict[str, set[int]] = {}
    for partition in partitions:
        known.setdefault(partition.topic, set()).add(partition.partition)
    for topic, numbers in (scope or {}).items():
        if topic not in known:
            raise UnknownTopicOrPartitionError(f"there is no topic {topic!r}{did_you_mean(topic, known)}")
        if missing := numbers - known[topic]:
            raise UnknownTopicOrPartitionError(f"topic {topic!r} has no partition {min(missing)}")
    return [partition for partition in partitions if is_in_scope(name_of(partition), scope)]
