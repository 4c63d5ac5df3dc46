"""A member's partitions, as the responses of consumer groups (KIP-848) and share groups (KIP-932) have them."""

from __future__ import annotations

from typing import Any

from ....groups.group_request import Partitions
from ...context import RequestContext


def assignment_by_id(partitions: Partitions | None, context: RequestContext) -> Any:
    """Converts an assignment for a heartbeat; None means that it has not changed."""
    if partitions is None:
        return None
    schema = context.schema
    return schema.Assignment(
        topic_partitions=tuple(
            schema.TopicPartitions(topic_id=topic_id, partitions=numbers) for topic_id, numbers in partitions.items()
        )
    )


def assignment_with_names(partitions: Partitions, context: RequestContext) -> Any:
    """Converts an assignment for a description. It leaves out topics that were deleted, because they have no name."""
    schema = context.schema
    names = context.broker.image().topic_names
    return schema.Assignment(
        topic_partitions=tuple(
            schema.TopicPartitions(topic_id=topic_id, topic_name=names[topic_id], partitions=numbers)
            for topic_id, numbers in partitions.items()
            if topic_id in names
        )
    )
