"""The topics of OffsetCommit and TxnOffsetCommit, whose newest versions name them by id."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .....cluster.image import MetadataImage


def topic_names(topics: Iterable[Any], image: MetadataImage) -> list[str | None]:
    """Returns the name of each topic of the request; None for an unknown topic id."""
    return [str(topic.name) if hasattr(topic, "name") else image.topic_names.get(topic.topic_id) for topic in topics]
