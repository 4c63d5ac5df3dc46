"""What groups need to know of the cluster's topics. Pure."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final, Protocol

from ....cluster.image import MetadataImage, TopicImage
from ....proto.identifiers import TopicId

TopicKey = str | TopicId
"""The name of a topic, which need not exist, or its id."""
ANY_TOPIC: Final = "*"
"""Stands for all topics, and for the permissions to see them. No topic can have this name."""
NO_TOPICS: Final = frozenset[TopicKey]()


@dataclass(frozen=True, slots=True)
class TopicMetadata:
    """A subscribed topic. If it changes, the group gets a new epoch."""

    topic_id: TopicId
    name: str
    partition_count: int


class TopicsView(Protocol):
    """The topics at one offset of the metadata log."""

    @property
    def version(self) -> int:
        """The metadata offset."""

    def epoch_floor(self) -> int:
        """Returns the number that a new epoch must exceed, because topics were restored (`epoch_floor.py`).

        Unlike the rest of the view, it follows the newest metadata.
        """

    def names(self) -> Iterable[str]: ...

    def topic(self, name: str) -> TopicMetadata | None: ...

    def id_of(self, name: str) -> TopicId | None: ...

    def name_of(self, topic_id: TopicId) -> str | None: ...


type NewestTopics = Callable[[], TopicsView]
"""Returns the topics as they are now. A group keeps no view, because that would keep old metadata in memory."""


def changed_topics(old: MetadataImage, new: MetadataImage) -> list[TopicKey]:
    """Returns the names of the topics that were created or got more partitions, and the names and ids of deleted ones.

    If there are any, or if the ACLs have changed, the list also has `ANY_TOPIC`. Leaders and ISRs do not matter.
    """
    changed: list[TopicKey] = []
    for name, topic in new.topics.items():
        before = old.topics.get(name)
        if before is topic:
            continue
        if before is None or before.topic_id != topic.topic_id or len(before.partitions) != len(topic.partitions):
            changed.append(name)
    for topic in deleted_topics(old, new):
        changed += topic.name, topic.topic_id
    if changed or old.access_rules is not new.access_rules:
        changed.append(ANY_TOPIC)
    return changed


def deleted_topics(old: MetadataImage, new: MetadataImage) -> list[TopicImage]:
    """Returns the topics of `old` that are gone, even if a new topic has the same name."""
    if old.topic_names is new.topic_names:
        return []
    changed = (topic for name, topic in old.topics.items() if new.topics.get(name) is not topic)
    return [topic for topic in changed if topic.topic_id not in new.topic_names]


class ImageTopics:
    """The `TopicsView` of a metadata image."""

    def __init__(self, image: MetadataImage, epoch_floor: Callable[[], int] = lambda: 0) -> None:
        self._image = image
        self._epoch_floor = epoch_floor

    @property
    def version(self) -> int:
        return self._image.end_offset

    def epoch_floor(self) -> int:
        return self._epoch_floor()

    def names(self) -> Iterable[str]:
        return self._image.topics

    def topic(self, name: str) -> TopicMetadata | None:
        topic = self._image.topics.get(name)
        return None if topic is None else TopicMetadata(topic.topic_id, topic.name, len(topic.partitions))

    def id_of(self, name: str) -> TopicId | None:
        topic = self._image.topics.get(name)
        return None if topic is None else topic.topic_id

    def name_of(self, topic_id: TopicId) -> str | None:
        return self._image.topic_names.get(topic_id)
