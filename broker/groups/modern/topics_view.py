"""What groups need to know of the cluster's topics. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Protocol

from ....cluster.image import MetadataImage
from ....proto.identifiers import TopicId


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
