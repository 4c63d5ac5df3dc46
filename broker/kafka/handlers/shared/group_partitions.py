"""A member's partitions, as the descriptions of consumer groups (KIP-848) and share groups (KIP-932) list them."""

from .....cluster.image import MetadataImage
from .....proto.identifiers import TopicId
from ....groups.group_request import Partitions


def with_names(partitions: Partitions, image: MetadataImage) -> list[tuple[TopicId, str, tuple[int, ...]]]:
    """Returns each topic's id, name and partitions. Deleted topics are left out, because they have no name."""
    names = image.topic_names
    return [(topic_id, names[topic_id], numbers) for topic_id, numbers in partitions.items() if topic_id in names]
