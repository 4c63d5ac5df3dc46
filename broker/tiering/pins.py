"""Finds the objects that restored clusters still read, so that the sweep spares them (rule B13).

A restore does not copy the history of tiered topics. It leaves a *pin* with the old cluster instead: an empty object
whose key names the new cluster. That cluster's plan and its oldest restore point say which offsets it needs. So a pin
ends by itself when the new cluster has deleted those records, or when its own objects are deleted.
"""

from collections import defaultdict
from contextlib import suppress

from ...cluster.image import MetadataImage
from ...proto.identifiers import TopicIdPartition
from ...proto.rounds_pb2 import RestorePlan, Round
from ..bucket.bucket import Bucket
from ..bucket.objects import Name, cluster_of
from ..bucket.round_objects import (
    PINNED_BY,
    RESTORE_POINTS,
    RESTORED_FROM,
    RestorePointName,
    decode,
    image_of,
    named_clusters,
    restore_point_names,
)
from ..bucket.store import BucketError, UnreadableObjectError


class Pins:
    """What other clusters need of the objects that this one may delete."""

    def __init__(self) -> None:
        self._offsets: defaultdict[TopicIdPartition, list[range]] = defaultdict(list)
        self.cluster_ids: set[str] = set()
        self.ended_keys: list[str] = []  # of the pins that keep nothing any more

    @classmethod
    async def read(cls, bucket: Bucket) -> Pins:
        """Reads the pins below all prefixes that the cluster owns.

        :raises BucketError: it is not known what they keep.
        """
        pins = cls()
        for prefix in sorted(bucket.owned):
            keys = [listed.key async for listed in bucket.list(prefix + RESTORE_POINTS)]
            for cluster_id in named_clusters(keys, cluster_of(prefix), PINNED_BY):
                needed = {} if f"{cluster_id}/" in bucket.owned else await _needed_by(bucket, cluster_id)
                for partition, offsets in needed.items():
                    pins._offsets[partition].append(offsets)
                if needed:
                    pins.cluster_ids.add(cluster_id)
                else:
                    pins.ended_keys.append(f"{prefix}{PINNED_BY}{cluster_id}")
        return pins

    def keep(self, key: str) -> bool:
        """Returns True if another cluster may need the object with this key."""
        name = Name.of(key)
        if name is None:
            return False
        needed = self._offsets.get(name.partition, ())
        return any(offsets.start < name.end_offset <= offsets.stop for offsets in needed)


async def oldest_image(bucket: Bucket, names: list[RestorePointName]) -> MetadataImage | None:
    """Returns the metadata of the first of these restore points that can be read."""
    for name in names:
        with suppress(UnreadableObjectError):  # nobody can restore that one
            return image_of(decode(Round, name.key, await bucket.get(name.key)))
    return None


async def _needed_by(bucket: Bucket, cluster_id: str) -> dict[TopicIdPartition, range]:
    """Returns the offsets that a restored cluster has inherited, and that one of its restore points may still have."""
    keys = [listed.key async for listed in bucket.list(f"{cluster_id}/{RESTORE_POINTS}")]
    origins = named_clusters(keys, cluster_id, RESTORED_FROM)
    if not origins:
        return {}
    key = f"{cluster_id}/{RESTORED_FROM}{origins[0]}"
    restored = image_of(decode(RestorePlan, key, await bucket.get(key)).round)
    try:
        horizon = await oldest_image(bucket, restore_point_names(keys)) or restored
    except BucketError:  # that cluster may run a newer version; it needs no more than it has inherited
        horizon = restored
    needed = {}
    for partition, inherited in restored.remote_logs.items():
        start = max(inherited.start_offset, horizon.remote_log(partition).start_offset)
        if inherited.is_tiered and start < inherited.end_offset and not horizon.was_deleted(partition.topic_id):
            needed[partition] = range(start, inherited.end_offset)
    return needed
