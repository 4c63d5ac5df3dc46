"""Finds the dead-letter topics that belong with a selection of topics. Klamm refuses a queue's settings without one."""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import NamedTuple

from ..client.queue_settings import DEAD_LETTER_TOPIC, TOPICS
from ..cluster.group_settings import queue_topics
from ..proto.errors import ClusterAuthorizationFailedError, GroupAuthorizationFailedError
from .source import Source
from .target import Target


class Queues(NamedTuple):
    """The groups of one cluster that have settings, and the names of its topics."""

    settings: Mapping[str, Mapping[str, str]]
    topics: set[str]
    has_offsets: Callable[[str, Collection[str]], bool]
    """Returns True if a share group has offsets in one of these topics."""

    def dead_letter_topics(self, topics: Collection[str]) -> set[str]:
        """Returns those of the queues that read one of these topics."""
        return {
            name
            for queue, own in self.settings.items()
            if topics and (name := own.get(DEAD_LETTER_TOPIC, "")) in self.topics and self.reads(queue, topics)
        }

    def reads(self, queue: str, topics: Collection[str]) -> bool:
        """Returns True if the queue reads one of these topics. Only a queue that was set up lists its topics."""
        listed = self.settings.get(queue, {}).get(TOPICS, "")
        if any(topic in topics for topic in queue_topics(queue, listed)):
            return True
        return not listed and self.has_offsets(queue, topics)


def queues_of_source(source: Source) -> Queues:
    """Returns none if the user may not see the settings of groups, which the copier reports."""

    def has_offsets(queue: str, topics: Collection[str]) -> bool:
        ask = partial(source.has_offsets, queue, topics, is_share_group=True)
        return bool(_if_allowed(lambda: source.patiently(ask)))

    settings = _if_allowed(lambda: source.patiently(source.group_settings)) or {}
    topics = {topic.name for topic in source.patiently(source.refresh).topics} if settings else set()
    return Queues(settings, topics, has_offsets)


def queues_of_target(target: Target) -> Queues:
    """Returns the queues that the copier has brought over, for the commands that cannot ask the source."""

    def has_offsets(queue: str, topics: Collection[str]) -> bool:
        offsets = _if_allowed(lambda: target.offsets_of(queue, is_share_group=True)) or {}
        return any(partition.topic in topics for partition in offsets)

    return Queues(_if_allowed(target.group_settings) or {}, set(target.admin.list_topics()), has_offsets)


def _if_allowed[T](ask: Callable[[], T]) -> T | None:
    """Returns None if the user may not ask this about groups. The command still handles the named topics."""
    try:
        return ask()
    except ClusterAuthorizationFailedError, GroupAuthorizationFailedError:
        return None
