"""The clusters in a bucket: which was restored from which, and which has taken over from which (rule B13)."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime

from ...base.bucket_url import REPLACED
from ...base.escaping import listed
from ...broker.bucket.bucket import Bucket
from ...broker.bucket.objects import cluster_of
from ...broker.bucket.round_objects import (
    MARKERS,
    OWNS,
    PINNED_BY,
    RESTORE_POINTS,
    RESTORED_FROM,
    RestorePointName,
    decode,
    encode,
    image_of,
    named_clusters,
    restore_point_names,
)
from ...broker.bucket.store import BucketError, Store, UnreadableObjectError
from ...broker.tiering.cuts import put_checked
from ...cluster.image import MetadataImage
from ...controller.recovery.plan import RecoveryError
from ...node.process.system_clock import SystemClock
from ...proto.rounds_pb2 import RestorePlan


async def list_keys(store: Store, prefix: str) -> list[str]:
    """Returns the keys of restore points and of the objects beside them."""
    return [key async for key, _ in store.list(prefix) if f"/{RESTORE_POINTS}" in key]


def shown_time(time_ms: int) -> str:
    """Formats the time of a restore point. It is rounded up, so that --at finds the one that it was shown for."""
    return datetime.fromtimestamp(-(-time_ms // 1000), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


async def only_cluster(store: Store) -> str:
    """Returns the id of the one cluster that has restore points and was not taken over.

    :raises RecoveryError: there is none, or there are several.
    """
    keys = await list_keys(store, "")
    owners = _owners(keys)
    names = sorted(restore_point_names(keys), key=lambda name: name.time_ms)
    newest = {owners.get(name.cluster_id, name.cluster_id): name for name in names}
    if not newest:
        raise RecoveryError("the bucket has no restore point of any cluster; check its URL, with the prefix")
    if len(newest) > 1:
        lines = [
            f"{cluster_id}  up to {shown_time(name.time_ms)}"
            + "".join(f", restored from {old}" for old in named_clusters(keys, cluster_id, RESTORED_FROM))
            for cluster_id, name in newest.items()
        ]
        raise RecoveryError(listed("the bucket has several clusters; choose one with --cluster:", lines))
    return next(iter(newest))


async def list_restore_points(store: Store, cluster_id: str) -> list[RestorePointName]:
    """Returns a cluster's restore points, oldest first. They begin with those of the clusters that it took over."""
    keys = await list_keys(store, f"{cluster_id}/{RESTORE_POINTS}")
    inherited = []
    for owned_id in named_clusters(keys, cluster_id, OWNS):
        inherited += restore_point_names(await list_keys(store, f"{owned_id}/{RESTORE_POINTS}"))
    return sorted(inherited, key=lambda name: name.time_ms) + restore_point_names(keys)


def newest_number(names: Sequence[RestorePointName], cluster_id: str) -> int:
    """Returns the number of the last of these restore points that this cluster has made itself, or 0."""
    return max((name.number for name in names if name.cluster_id == cluster_id), default=0)


def topics_with_history(image: MetadataImage) -> list[str]:
    """Returns the topics whose older records a restore leaves in the old cluster's objects."""
    tiered = (partition for partition, record in image.remote_logs.items() if record.is_tiered and record.newest)
    return sorted({image.topic_names[partition.topic_id] for partition in tiered})


async def read_plan(store: Store, cluster_id: str) -> RestorePlan:
    """Reads the plan by which a cluster was restored.

    :raises RecoveryError: the bucket has no such cluster.
    """
    origins = named_clusters(await list_keys(store, f"{cluster_id}/{RESTORE_POINTS}"), cluster_id, RESTORED_FROM)
    if not origins:
        raise RecoveryError(
            f"the bucket has no restored cluster {cluster_id}; give the id that the last restore has printed"
        )
    key = f"{cluster_id}/{RESTORED_FROM}{origins[0]}"
    return decode(RestorePlan, key, await store.get(key))


async def put_plan(store: Store, plan: RestorePlan) -> None:
    """Adds the earlier ancestors to a plan, puts it into the bucket, and pins the history that the new cluster reads.

    :raises BucketError: the bucket has failed, or refuses writes.
    """
    old_id = plan.old_cluster_id
    earlier_ids = named_clusters(await list_keys(store, f"{old_id}/{RESTORE_POINTS}"), old_id, OWNS)
    with suppress(RecoveryError, UnreadableObjectError):  # the first cluster has no plan
        earlier_ids += _ancestors(await read_plan(store, old_id))
    for earlier_id in sorted(set(earlier_ids)):
        plan.earlier_ancestors[earlier_id] = newest_number(await list_restore_points(store, earlier_id), earlier_id)

    try:
        await put_checked(Bucket(store, plan.cluster_id), f"{plan.cluster_id}/{RESTORED_FROM}{old_id}", encode(plan))
    except BucketError as error:
        raise BucketError(f"cannot write to the bucket ({error}); with read-only keys, add --rehearse") from None
    # The pins come last, because a sweep deletes those without a plan.
    if topics_with_history(image_of(plan.round)):
        for ancestor_id in sorted(_ancestors(plan)):
            await store.put(f"{ancestor_id}/{PINNED_BY}{plan.cluster_id}", b"")


async def take_over(
    store: Store,
    cluster_id: str,
    silence_ms: int = 0,
    on_wait: Callable[[int], None] = lambda _: None,
    old_id: str | None = None,
) -> list[str]:
    """Lets a restored cluster replace an old one, and own its objects. Returns its ancestors that still have no owner.

    :param silence_ms: it first waits until the old cluster's last restore point is this old
    :param old_id: one of its ancestors; by default, the cluster that it was restored from
    :raises RecoveryError: the old one has run since the restore, or belongs to another cluster by now.
    """
    plan = await read_plan(store, cluster_id)
    ancestors = _ancestors(plan)
    old_id = old_id or plan.old_cluster_id
    if old_id not in ancestors:
        raise RecoveryError(f"the cluster {cluster_id} descends from {', '.join(sorted(ancestors))}, not from {old_id}")
    await _require_silence(store, old_id, ancestors[old_id], silence_ms, on_wait)

    keys = await list_keys(store, "")
    owners = _owners(keys)
    if owner_id := owners.get(cluster_id):
        raise RecoveryError(f"the cluster {cluster_id} was replaced; use --take-over-for={owner_id} --cluster={old_id}")
    if (owner_id := owners.get(old_id, cluster_id)) != cluster_id:
        raise RecoveryError(
            f"the cluster {owner_id} has already taken over {old_id}. To replace that one too, stop it, and restore "
            f"into empty folders with --cluster={owner_id}. --at then finds the restore points of both"
        )

    # Brokers look for the notice only when their marker is missing, so it costs a running cluster no request.
    await store.put(f"{old_id}/{REPLACED}", b"")
    for marker in [key async for key, _ in store.list(f"{old_id}/{MARKERS}")]:
        await store.delete(marker)
    owned_ids = (*named_clusters(keys, old_id, OWNS), old_id)
    for owned_id in owned_ids:
        await put_checked(Bucket(store, cluster_id), f"{cluster_id}/{OWNS}{owned_id}", b"%d" % SystemClock().wall_ms())
    return sorted(ancestors.keys() - {*owners, *owned_ids})


async def _require_silence(
    store: Store, cluster_id: str, known_number: int, silence_ms: int, on_wait: Callable[[int], None]
) -> None:
    """Waits until a cluster's last restore point is `silence_ms` old, and refuses to go on if it has made a new one."""
    names = restore_point_names(await list_keys(store, f"{cluster_id}/{RESTORE_POINTS}"))
    last_ms = max((name.time_ms for name in names), default=0)
    if (wait_ms := min(last_ms + silence_ms - SystemClock().wall_ms(), silence_ms)) > 0:
        on_wait(wait_ms)
        await asyncio.sleep(wait_ms / 1000)
        names = restore_point_names(await list_keys(store, f"{cluster_id}/{RESTORE_POINTS}"))
    if newest_number(names, cluster_id) > known_number:
        raise RecoveryError(
            f"the cluster {cluster_id} has run since the restore, up to {shown_time(names[-1].time_ms)}, so it was not "
            "taken over. If it is gone for good now, restore it again"
        )


def _ancestors(plan: RestorePlan) -> dict[str, int]:
    """Returns a restored cluster's ancestors, each with the number of its last restore point at the restore."""
    return {**plan.earlier_ancestors, plan.old_cluster_id: plan.newest_number}


def _owners(keys: Sequence[str]) -> dict[str, str]:
    """Returns, for each cluster that was taken over, the cluster that owns its objects now."""
    claims = [(key.partition(f"/{OWNS}")[2], cluster_of(key)) for key in keys if f"/{OWNS}" in key]
    owned_ids = {owned_id for owned_id, _ in claims}
    return {owned_id: owner_id for owned_id, owner_id in claims if owner_id not in owned_ids}
