"""Reads a restore point as a restore would, and writes nothing. This is the work of `klamm restore URL --check`."""

from typing import Final

from ...broker.bucket.bucket import Bucket
from ...broker.bucket.object_list import ObjectList
from ...broker.bucket.objects import LOGS, cluster_of
from ...broker.bucket.round_objects import RestorePointName, decode, image_of
from ...broker.bucket.store import DamagedObjectError, Store, UnreadableObjectError
from ...broker.tiering.restored_logs import RestoredPartition, write_logs
from ...controller.active_controller import new_cluster_id
from ...controller.recovery.plan import RecoveryError
from ...proto.identifiers import TopicId, TopicIdPartition
from ...proto.rounds_pb2 import RestorePlan, Round
from .lineage import list_restore_points, shown_time

_ATTEMPTS: Final = 3


async def check_restore(store: Store, cluster_id: str, at_ms: int | None = None) -> Round:
    """Checks the newest restore point up to `at_ms`, and returns it. Unlike a restore, it accepts no older one.

    :raises RecoveryError: there is no such restore point, or it is incomplete.
    :raises BucketError: the bucket has failed.
    """
    failures: dict[RestorePointName, str] = {}
    for _ in range(_ATTEMPTS):  # a running cluster may replace the restore point while it is being read
        names = [
            name for name in await list_restore_points(store, cluster_id) if at_ms is None or name.time_ms <= at_ms
        ]
        if not names:
            raise RecoveryError(f"the bucket has no such restore point of the cluster {cluster_id}; see --list")
        name = names[-1]
        if name in failures:
            break
        try:
            return await _read_restore_point(store, name)
        except UnreadableObjectError as error:
            failures[name] = str(error)
    raise RecoveryError(f"the restore point of {shown_time(name.time_ms)} is not complete: {failures[name]}")


async def _read_restore_point(store: Store, name: RestorePointName) -> Round:
    state = decode(Round, name.key, await store.get(name.key))
    image = image_of(state)
    bucket = Bucket(store, new_cluster_id())
    bucket.marker = image.bucket_marker
    await bucket.read_marker()  # without it, the restored brokers would refuse the bucket

    partitions = {}
    for entry in state.partitions:
        topic_id = TopicId(bytes=entry.topic_id)
        record = image.remote_log(TopicIdPartition(topic_id, entry.partition))
        partition = RestoredPartition(image.topic_names[topic_id], entry, record, logs=[])
        partitions[entry.topic_id, entry.partition] = partition
    await write_logs(store, RestorePlan(round=state), partitions, image)
    await _check_histories(store, [partition for partition in partitions.values() if partition.record.is_tiered])
    return state


async def _check_histories(store: Store, partitions: list[RestoredPartition]) -> None:
    """Checks that the objects of tiered partitions exist, with their sizes. A restore does not download them either."""
    sizes_by_cluster: dict[str, dict[str, int]] = {}
    for partition in partitions:
        with partition.named_in_errors():
            for entry in (await ObjectList.load(store, partition.record)).objects:
                cluster_id = cluster_of(entry.key)
                if cluster_id not in sizes_by_cluster:
                    sizes_by_cluster[cluster_id] = {key: size async for key, size in store.list(f"{cluster_id}/{LOGS}")}
                if sizes_by_cluster[cluster_id].get(entry.key) != entry.size_bytes:
                    raise DamagedObjectError(f"{entry.key} is missing, or has the wrong size")
