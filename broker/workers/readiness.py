"""Checks in the metadata that a broker's workers are serving, for /readyz. Pure."""

from collections.abc import Collection

from ...cluster.image import MetadataImage
from ...proto.identifiers import BrokerId


def why_workers_are_missing(image: MetadataImage, broker_id: BrokerId, started: Collection[BrokerId]) -> str | None:
    """Names a worker that should serve and does not, or None.

    That includes one that `num.workers` no longer starts, as long as it has replicas. This stops a rolling restart that
    lowers the setting before a partition loses its last replica.
    """
    for worker_id in started:
        if not image.is_active(worker_id):
            return f"the controllers have fenced the worker {worker_id}"
    for worker_id, owner in sorted(image.workers.items()):
        if owner == broker_id and worker_id not in started:
            held = sum(worker_id in partition.replicas for _, partition in image.partitions())
            if held:
                return (
                    f"num.workers no longer starts the worker {worker_id}, which has {held} replicas; raise it again, "
                    f"or run: klamm broker drain {worker_id}"
                )
    return None
