"""Lists the reassignments that are under way, from the metadata image alone. Pure."""

from collections.abc import Iterable

from ...cluster.image import MetadataImage
from ...proto import broker_pb2


def list_reassignments(
    image: MetadataImage, wanted: Iterable[tuple[str, int]] | None
) -> list[broker_pb2.OngoingReassignment]:
    """Returns the ongoing reassignments (KIP-455) of the `wanted` partitions, or of all if that is None."""
    chosen = None if wanted is None else set(wanted)
    return [
        broker_pb2.OngoingReassignment(
            topic=name,
            partition=partition.partition,
            replicas=partition.replicas,
            adding_replicas=partition.adding_replicas,
            removing_replicas=partition.removing_replicas,
        )
        for name, topic in sorted(image.topics.items())
        for partition in topic.partitions
        if (partition.adding_replicas or partition.removing_replicas)
        and (chosen is None or (name, partition.partition) in chosen)
    ]
