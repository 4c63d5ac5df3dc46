"""The size of topics on disk, the same for the command line and the console."""

from collections.abc import Iterable, Mapping

from ..client.structs import LogDirInfo, TopicInfo
from ..proto.identifiers import TopicPartition
from .partitions import name_of


def partition_sizes(by_broker: Mapping[int, list[LogDirInfo]]) -> dict[TopicPartition, int]:
    """Returns the bytes of each partition's largest replica."""
    largest: dict[TopicPartition, int] = {}
    for log_dir in (log_dir for log_dirs in by_broker.values() for log_dir in log_dirs):
        for partition, size in log_dir.log_sizes.items():
            largest[partition] = max(size, largest.get(partition, 0))
    return largest


def topic_sizes(topics: Iterable[TopicInfo], by_broker: Mapping[int, list[LogDirInfo]]) -> dict[str, int]:
    """Returns the bytes of one copy of each topic: of each partition, the largest replica.

    A topic is left out if no broker has reported one of its partitions.
    """
    largest = partition_sizes(by_broker)
    return {
        topic.name: sum(largest[name_of(partition)] for partition in topic.partitions)
        for topic in topics
        if all(name_of(partition) in largest for partition in topic.partitions)
    }
