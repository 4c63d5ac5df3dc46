"""What a program has asked its consumer to read: topics, a pattern, or certain partitions."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Self

from ...proto.errors import ArgumentTypeError, IllegalArgumentError
from ...proto.identifiers import TopicPartition
from ..structs import ConsumerRebalanceListener, Partition
from .group.offset_messages import checked_partition


@dataclass(frozen=True, slots=True)
class Subscription:
    """The checked arguments of `subscribe` or `assign`. A consumer with an empty one reads nothing."""

    topics: frozenset[str] = frozenset()
    pattern: re.Pattern[str] | None = None
    listener: ConsumerRebalanceListener | None = None
    partitions: tuple[TopicPartition, ...] = ()
    """The partitions from `assign`. `topics` has their topics."""

    @classmethod
    def of_topics(
        cls, topics: Iterable[str], pattern: str | None = None, listener: ConsumerRebalanceListener | None = None
    ) -> Self:
        """Checks the arguments of `subscribe`."""
        names = topic_names(() if topics is None else topics)
        if bool(names) == (pattern is not None):
            raise ArgumentTypeError("subscribe: pass either topics or a pattern")
        if listener is not None and not _is_listener(listener):
            raise ArgumentTypeError(f"subscribe: the listener must be a ConsumerRebalanceListener, not {listener!r}")
        try:
            compiled = None if pattern is None else re.compile(pattern)
        except re.error as error:
            raise IllegalArgumentError(f"subscribe: {pattern!r} is not a valid regular expression: {error}") from None
        return cls(frozenset(names), compiled, listener)

    @classmethod
    def of_partitions(cls, partitions: Iterable[Partition]) -> Self:
        """Checks the arguments of `assign`."""
        checked = tuple(checked_partition(partition, "assign") for partition in partitions)
        return cls(frozenset(partition.topic for partition in checked), partitions=checked)

    @property
    def is_empty(self) -> bool:
        """True if there is nothing to read."""
        return not self.topics and self.pattern is None

    @property
    def is_manual(self) -> bool:
        """True if the program has chosen the partitions with `assign`."""
        return bool(self.partitions)

    @property
    def is_automatic(self) -> bool:
        """True if the program has called `subscribe`, so that the consumer or its group chooses the partitions."""
        return not self.is_empty and not self.is_manual

    def includes(self, topic: str) -> bool:
        """Returns True if the program wants records of this topic."""
        return topic in self.topics or (self.pattern is not None and self.pattern.match(topic) is not None)


def topic_names(topics: Iterable[str]) -> list[str]:
    """Returns the topics that a program has passed to a consumer. A single string is one name.

    :raises IllegalArgumentError: one of them is empty or not a string
    """
    names: list[Any] = [topics] if isinstance(topics, str) else list(topics)
    for name in names:
        if isinstance(name, Mapping):  # confluent-kafka takes its settings like this, and they may have a password
            raise IllegalArgumentError(
                'pass settings as keyword arguments, not as a dict: for example group_id="billing" for "group.id"'
            )
        if not isinstance(name, str) or not name:
            raise IllegalArgumentError(f"subscribe: {name!r} is not a valid topic name")
    return names


def _is_listener(listener: object) -> bool:
    methods = ("on_partitions_revoked", "on_partitions_assigned")
    return all(callable(getattr(listener, method, None)) for method in methods)
