"""The topology of a Kafka Streams application as its members send it, and its tasks (KIP-1071). Pure.

A subtopology is a part of the application that reads topics. Subtopologies are linked by repartition topics, and keep
their state in changelog topics. Both are internal topics, which the broker creates. A task is one subtopology for one
partition number of the topics that it reads.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple, override

TASKS_MAX: Final = 20_000
"""The limit for one group. Other requests wait while the coordinator assigns them."""


class TaskId(NamedTuple):
    subtopology_id: str
    partition: int

    @override
    def __str__(self) -> str:
        return f"{self.subtopology_id}_{self.partition}"


class Tasks(NamedTuple):
    """The tasks of one member. An active task processes records; a standby task keeps a copy of the state."""

    active: frozenset[TaskId] = frozenset()
    standby: frozenset[TaskId] = frozenset()


NO_TASKS: Final = Tasks()


class InternalTopic(NamedTuple):
    name: str
    partitions: int = 0  # 0: the broker decides
    replication_factor: int = 0  # 0 or less: the cluster's default
    configs: tuple[tuple[str, str], ...] = ()


class CopartitionGroup(NamedTuple):
    """Topics that are joined, and need equal partition counts. The numbers are indexes into the subtopology's lists."""

    source_topics: tuple[int, ...] = ()
    source_topic_regex: tuple[int, ...] = ()
    repartition_source_topics: tuple[int, ...] = ()


class Subtopology(NamedTuple):
    subtopology_id: str
    source_topics: tuple[str, ...] = ()
    source_topic_regex: tuple[str, ...] = ()
    changelog_topics: tuple[InternalTopic, ...] = ()
    repartition_sink_topics: tuple[str, ...] = ()
    repartition_source_topics: tuple[InternalTopic, ...] = ()
    copartition_groups: tuple[CopartitionGroup, ...] = ()

    @property
    def input_topics(self) -> tuple[str, ...]:
        """The topics that its active tasks read."""
        return (*self.source_topics, *(topic.name for topic in self.repartition_source_topics))


@dataclass(frozen=True)
class Topology:
    epoch: int = 0
    subtopologies: tuple[Subtopology, ...] = ()

    @cached_property
    def source_topics(self) -> frozenset[str]:
        """The topics that the application reads and that the broker never creates."""
        return frozenset(name for part in self.subtopologies for name in part.source_topics)

    @cached_property
    def internal_topics(self) -> dict[str, InternalTopic]:
        """By name. A source topic that also serves as a changelog is not among them."""
        return {
            topic.name: topic
            for part in self.subtopologies
            for topic in (*part.changelog_topics, *part.repartition_source_topics)
            if topic.name not in self.source_topics
        }

    @cached_property
    def topic_names(self) -> frozenset[str]:
        """Every topic that it names."""
        sinks = (name for part in self.subtopologies for name in part.repartition_sink_topics)
        return self.source_topics.union(self.internal_topics, sinks)

    @cached_property
    def input_topics(self) -> dict[str, tuple[str, ...]]:
        """The topics that a subtopology reads, by its id."""
        return {part.subtopology_id: part.input_topics for part in self.subtopologies}

    @cached_property
    def readers(self) -> dict[str, list[Subtopology]]:
        """The subtopologies that read a topic, by its name."""
        readers: dict[str, list[Subtopology]] = {}
        for part in self.subtopologies:
            for name in part.input_topics:
                readers.setdefault(name, []).append(part)
        return readers


def by_subtopology(tasks: Iterable[TaskId]) -> dict[str, list[int]]:
    """Returns the partition numbers for each subtopology, in ascending order, as messages and records list tasks."""
    grouped: dict[str, list[int]] = {}
    for subtopology_id, partition in sorted(tasks):
        grouped.setdefault(subtopology_id, []).append(partition)
    return grouped
