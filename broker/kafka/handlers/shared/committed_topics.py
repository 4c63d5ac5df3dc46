"""The topics of the requests that commit and fetch offsets, whose newest versions name them by id."""

from collections.abc import Iterable
from typing import Protocol

from .....cluster.image import MetadataImage
from .....proto.identifiers import TopicId


class NamedTopic(Protocol):
    """A topic in such a request. Each version has only one of the two fields."""

    name: str
    topic_id: TopicId | None


def topic_names(topics: Iterable[NamedTopic], image: MetadataImage, *, by_id: bool) -> list[str | None]:
    """Returns the name of each topic of the request; None for an unknown topic id."""
    if not by_id:
        return [topic.name for topic in topics]
    return [None if topic.topic_id is None else image.topic_names.get(topic.topic_id) for topic in topics]
