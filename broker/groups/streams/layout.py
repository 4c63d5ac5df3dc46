"""Resolves a topology against the topics that exist now: its tasks, or the reason why it has none. Pure.

The partition counts are those that Kafka Streams chooses with the classic protocol, so an application keeps its
internal topics when it changes the protocol:

* a repartition topic has the count that it asks for, or else that of the widest subtopology that writes to it;
* it has no more partitions than a source topic that its reader uses as a changelog;
* copartitioned topics must agree, and repartition topics that ask for no count follow the others;
* a subtopology has as many tasks as its widest input has partitions, and so have its changelog topics.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import blake2b
from typing import Final

from ....proto.identifiers import TopicPartition
from ..modern.topics_view import TopicsView
from .request import Status, StatusCode, UnevenMerge
from .topology import TASKS_MAX, CopartitionGroup, InternalTopic, Subtopology, TaskId, Topology

_NAMES_SHOWN: Final = 10


@dataclass(frozen=True)
class Layout:
    """A topology and the state of its topics."""

    topology: Topology
    topics_hash: int  # changes when one of its topics is created, deleted or gets more partitions
    problem: Status | None = None  # while there is one, nobody has tasks
    partition_counts: Mapping[str, int] = field(default_factory=dict)  # as they must be; empty if that is unknown
    missing: tuple[InternalTopic, ...] = ()  # to be created, with their partition counts

    def tasks(self, *, stateful: bool) -> list[TaskId]:
        """Returns the stateful tasks, or the stateless ones."""
        return [
            TaskId(part.subtopology_id, partition)
            for part in (self.topology.subtopologies if self.problem is None else ())
            if bool(part.changelog_topics) == stateful
            for partition in range(_task_count(part, self.partition_counts))
        ]

    def partitions_of(self, tasks: Iterable[TaskId]) -> tuple[TopicPartition, ...]:
        """Returns the partitions that these tasks read when they are active, sorted."""
        inputs = self.topology.input_topics
        partitions = {
            TopicPartition(name, partition)
            for subtopology_id, partition in tasks
            for name in inputs.get(subtopology_id, ())
            if partition < self.partition_counts.get(name, 0)
        }
        return tuple(sorted(partitions))

    @cached_property
    def uneven_merge(self) -> UnevenMerge | None:
        """The first subtopology whose inputs differ in their partition counts, or None while there are no tasks.

        In a streams group, Kafka Streams 4.4 gives each task its partition of every input, even if that partition does
        not exist. The task then waits for that partition and processes nothing, unless `max.task.idle.ms` is -1, which
        a broker cannot see. With the classic protocol, Kafka Streams leaves those partitions out.
        """
        if self.problem is not None:
            return None
        counts = self.partition_counts
        for part in self.topology.subtopologies:
            wide = max(part.input_topics, key=counts.__getitem__)
            narrow = min(part.input_topics, key=counts.__getitem__)
            if counts[narrow] < counts[wide]:
                return UnevenMerge(wide, counts[wide], narrow, counts[narrow])
        return None


class _WrongCountsError(Exception):
    """The message names the topics."""


def lay_out(topology: Topology, topics: TopicsView) -> Layout:
    """Lays a topology out on the current topics. The topology must have passed `check_request`."""
    known_topics = [topic for name in sorted(topology.topic_names) if (topic := topics.topic(name)) is not None]
    existing = {topic.name: topic.partition_count for topic in known_topics}
    text = " ".join(f"{topic.name} {topic.topic_id} {topic.partition_count}" for topic in known_topics)
    topics_hash = int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), signed=True)
    if absent := topology.source_topics - existing.keys():
        problem = Status(StatusCode.MISSING_SOURCE_TOPICS, f"Source topics {_listed(absent)} are missing.")
        return Layout(topology, topics_hash, problem)
    try:
        counts = _partition_counts(topology, existing)
    except _WrongCountsError as error:
        return Layout(topology, topics_hash, Status(StatusCode.INCORRECTLY_PARTITIONED_TOPICS, str(error)))
    internal = topology.internal_topics
    missing = tuple(internal[name]._replace(partitions=counts[name]) for name in internal if name not in existing)
    if not missing:
        return Layout(topology, topics_hash, None, counts)
    detail = f"Internal topics are missing: {_listed(topic.name for topic in missing)}."
    return Layout(topology, topics_hash, Status(StatusCode.MISSING_INTERNAL_TOPICS, detail), counts, missing)


def input_counts(topology: Topology, source_counts: Mapping[str, int]) -> dict[str, int]:
    """Returns the partition counts of source and repartition topics. Those that no records can reach are left out."""
    counts = {name: source_counts[name] for name in topology.source_topics}
    counts |= {name: topic.partitions for name, topic in topology.internal_topics.items() if topic.partitions}
    done: set[str] = set()
    for widest in sorted(counts, key=counts.__getitem__, reverse=True):  # so the first count to reach a topic stays
        parts = list(topology.readers.get(widest, ()))
        while parts:
            part = parts.pop()
            if part.subtopology_id not in done:
                done.add(part.subtopology_id)
                for sink in set(part.repartition_sink_topics) - counts.keys():
                    counts[sink] = counts[widest]
                    parts += topology.readers.get(sink, ())
    return counts


def _partition_counts(topology: Topology, existing: Mapping[str, int]) -> dict[str, int]:
    counts = input_counts(topology, existing)
    for part in topology.subtopologies:
        counts |= _no_wider_than_changelogs(part, counts)
        for group in part.copartition_groups:
            counts |= _copartitioned(part, group, counts)
    widths = [_task_count(part, counts) for part in topology.subtopologies]
    if sum(widths) > TASKS_MAX:
        raise _WrongCountsError(f"The topics have partitions for {sum(widths)} tasks; a group may have {TASKS_MAX}.")
    for part, width in zip(topology.subtopologies, widths, strict=True):
        for topic in part.changelog_topics:
            if topic.name not in topology.readers:
                counts[topic.name] = max(counts.get(topic.name, 0), width)
            elif counts[topic.name] < width:
                raise _WrongCountsError(
                    f"The topic {topic.name} is a changelog of {width} tasks, but has {counts[topic.name]} partitions. "
                    "Give it more, or turn topology.optimization off."
                )
    for name in topology.internal_topics:
        if existing.get(name, counts[name]) != counts[name]:
            raise _WrongCountsError(
                f"Existing topic {name} has different number of partitions: expected {counts[name]}, "
                f"found {existing[name]}."
            )
    return counts


def _no_wider_than_changelogs(part: Subtopology, counts: Mapping[str, int]) -> dict[str, int]:
    """Limits the counts to those of the changelogs.

    A task would wait forever to restore a partition that a source topic, which serves as its changelog, lacks.
    """
    limits = [counts[topic.name] for topic in part.changelog_topics if topic.name in part.source_topics]
    flexible = (topic.name for topic in part.repartition_source_topics if not topic.partitions)
    return {name: min(counts[name], *limits) for name in flexible} if limits else {}


def _copartitioned(part: Subtopology, group: CopartitionGroup, counts: Mapping[str, int]) -> dict[str, int]:
    """Returns the counts of the group's repartition topics."""
    repartitions = [part.repartition_source_topics[index] for index in group.repartition_source_topics]
    fixed = [part.source_topics[index] for index in group.source_topics]
    fixed += [topic.name for topic in repartitions if topic.partitions]
    if len({counts[name] for name in fixed}) > 1:
        shown = _listed(f"{name}={counts[name]}" for name in fixed)
        raise _WrongCountsError(f"Following topics do not have the same number of partitions: {shown}.")
    names = [topic.name for topic in repartitions]
    return dict.fromkeys(names, max((counts[name] for name in fixed or names), default=0))


def _task_count(part: Subtopology, counts: Mapping[str, int]) -> int:
    return max(counts[name] for name in part.input_topics)


def _listed(names: Iterable[str]) -> str:
    ordered = sorted(names)
    more = f" and {len(ordered) - _NAMES_SHOWN} more" if len(ordered) > _NAMES_SHOWN else ""
    return ", ".join(ordered[:_NAMES_SHOWN]) + more
