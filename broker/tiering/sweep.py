"""Deletes expired restore points, and then the objects that no restore point needs and nothing can list any more.

It keeps the last restore point that this broker has made, all later ones, and the full ones that `--at` may still ask
for. No later restore point needs anything else from before that one (`restore_points.py`), however late a deletion
arrives. While partitions are held back, it also keeps the last whole restore point (`holding_back.py`).

The objects of partitions go by a *horizon*: the metadata of the oldest restore point that is kept. An object that the
horizon does not list, and whose generation is not above the horizon's, is in no later list either
(`controller/decisions/remote_logs.py`). So several brokers may sweep at the same time. None is deleted for its age.

That does not hold across `klamm recover`, after which a leader can adopt an upload that was never committed. So the
objects of partitions are left alone until the horizon is from after the last recovery, except those of deleted topics.

A cluster that was taken over is left alone for remote.log.backup.retention.ms, so that the restore can be repeated with
another `--at`. Objects that other restored clusters read stay for as long as those need them (`pins.py`).

A store may refuse to delete single objects, for example while a lock holds them. The sweep then goes on with the
others, and fails at its end. A restore point that could not be deleted keeps all that it needs.
"""

import asyncio
import logging
import math
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final

from ...base.bucket_url import REPLACED
from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...node.clocks.confirmed_clock import confirmed_wall_ms
from ...proto.identifiers import TopicIdPartition
from ...proto.rounds_pb2 import Round
from ..bucket.bucket import Bucket
from ..bucket.object_list import ObjectList
from ..bucket.objects import LOGS, Name, folder_of
from ..bucket.round_objects import (
    OWNS,
    PINNED_BY,
    RESTORE_POINTS,
    RestorePointName,
    decode,
    named_clusters,
    restore_point_names,
    restore_point_of_tail,
)
from ..bucket.store import BucketError, UnreadableObjectError
from .pins import Pins, oldest_image
from .restore_points import LastRestorePoint

logger = logging.getLogger(__name__)

_DELETES_MAX: Final = 16
_SWEEP_MS_MAX: Final = 3_600_000
"""A put may land after the sweep that would have deleted it."""


class Sweeper:
    """Sweeps a bucket. It lists the objects only if there is a new restore point, or some time has passed."""

    def __init__(
        self,
        bucket: Bucket,
        retention_ms: Callable[[], int],
        current_image: Callable[[], MetadataImage],
        require_current: Callable[[Sequence[str]], Awaitable[None]],
        clock: Clock,
    ) -> None:
        """Creates the sweeper. For `require_current`, see `BucketCheck`."""
        self._bucket = bucket
        self._retention_ms = retention_ms
        self._current_image = current_image
        self._require_current = require_current
        self._clock = clock
        self._last: RestorePointName | None = None  # what the last sweep went by
        self._horizon: RestorePointName | None = None
        self._swept_ms = 0  # wall time of the last sweep that has listed everything
        self.pinned_by: set[str] = set()  # the ids of other clusters, as of that sweep

    async def sweep(self, last: LastRestorePoint) -> int:
        """Deletes the objects that are no longer needed, and returns how many.

        :raises BucketError: try again.
        """
        bucket = self._bucket
        now_ms = self._clock.wall_ms()
        is_due = not 0 <= now_ms - self._swept_ms < min(_SWEEP_MS_MAX, self._retention_ms())
        if last.name == self._last and not is_due:
            return 0

        keys = [listed.key async for listed in bucket.list(bucket.prefix + RESTORE_POINTS)]
        await self._require_current(keys)  # a snapshot of a machine's memory goes back without a start
        older = [name for name in restore_point_names(keys) if name.number < last.name.number]
        kept = kept_restore_points(older, last.name, self._retention_ms(), confirmed_wall_ms(self._clock))
        whole = [name for name in older if name.time_ms == last.state.whole_time_ms]
        kept = sorted({*kept, *whole})
        deleter = _Deleter(bucket)
        expired = [name.key for name in older if name not in kept]
        undeleted = restore_point_names(await deleter.delete(_as_async(expired)))
        needed_tails = await self._tails_of([*whole, *undeleted])
        other_keys = [key for key in keys if key not in needed_tails]
        await deleter.delete(_as_async(_unneeded_tails(other_keys, kept, last)))

        kept = sorted({*kept, *undeleted})
        count = 0
        horizon = kept[0] if kept else last.name
        if is_due or horizon != self._horizon:
            of_old_clusters = _Deleter(bucket)
            await self._sweep_old_clusters(named_clusters(keys, last.name.cluster_id, OWNS), of_old_clusters)
            image = await oldest_image(bucket, kept) or last.image
            pins = await Pins.read(bucket)
            self.pinned_by = pins.cluster_ids
            count += await sweep(bucket, image, pins, self._current_image)
            count += of_old_clusters.result()
            self._horizon = horizon
            self._swept_ms = now_ms
        count += deleter.result()
        self._last = last.name
        return count

    async def _sweep_old_clusters(self, cluster_ids: list[str], deleter: _Deleter) -> None:
        """Deletes the restore points of the clusters that were taken over, once the last take-over is old enough.

        They expire together, because the restore points of one may need the objects of another.
        """
        bucket = self._bucket
        now_ms = confirmed_wall_ms(self._clock)
        for cluster_id in cluster_ids:
            content = bytes(await bucket.get(f"{bucket.prefix}{OWNS}{cluster_id}"))
            if not content.isdigit():
                logger.warning("take_over_time_damaged cluster=%s: its objects stay in the bucket", cluster_id)
                return
            taken_over_ms = int(content)
            retention_ms = self._retention_ms()
            if retention_ms and (now_ms is None or now_ms < taken_over_ms + retention_ms):
                return
        prefixes = [f"{cluster_id}/" for cluster_id in cluster_ids]
        leftovers = [key for prefix in prefixes async for key in _leftovers(bucket, prefix)]
        restore_points = {name.key for name in restore_point_names(leftovers)}
        bucket.owned.update(prefixes)
        if await deleter.delete(_as_async(sorted(restore_points))):
            bucket.owned.difference_update(prefixes)  # which keeps the objects of their partitions too
        else:
            await deleter.delete(_as_async(key for key in leftovers if key not in restore_points))

    async def _tails_of(self, names: list[RestorePointName]) -> set[str]:
        """Returns the keys of the tails that these restore points need, including their predecessors' tails."""
        keys: set[str] = set()
        covered_from = math.inf
        for name in sorted(names, reverse=True):
            # A restore point has all tails of those that it continues, so a locked bucket costs few reads.
            if name.number >= covered_from:
                continue
            with suppress(UnreadableObjectError):  # nobody can restore that one
                state = decode(Round, name.key, await self._bucket.get(name.key))
                keys.update(tail.key for tail in state.tails)
                numbers = (restore_point_of_tail(tail.key) or name.number for tail in state.tails)
                covered_from = min(numbers, default=name.number)
        return keys


def kept_restore_points(
    older: list[RestorePointName], last: RestorePointName, retention_ms: int, now_ms: int | None
) -> list[RestorePointName]:
    """Returns the restore points before `last` that stay. Nothing expires by a clock that is in doubt (rule 42).

    A restore point stands for the time up to the next one. So the last state of an idle cluster outlives its next
    change.
    """
    if not retention_ms:
        return []
    full = [name for name in older if name.is_full]
    if now_ms is None:
        return full
    return [name for name, following in pairwise([*full, last]) if now_ms < following.time_ms + retention_ms]


def _unneeded_tails(keys: list[str], kept: list[RestorePointName], last: LastRestorePoint) -> Iterator[str]:
    """Yields the keys of the tails that belong neither to a kept restore point, nor to the last one or a later one."""
    kept_numbers = {name.number for name in kept}
    needed = {tail.key for tail in last.state.tails}
    for key in keys:
        number = restore_point_of_tail(key)
        if number is None or key in needed:
            continue
        if number <= last.name.number and number not in kept_numbers:
            yield key


async def _leftovers(bucket: Bucket, prefix: str) -> AsyncIterator[str]:
    """Yields the keys of what only a restore of the cluster with this prefix would need."""
    async for key, _ in bucket.list(prefix):
        if Name.of(key) is None and not key.startswith((prefix + PINNED_BY, prefix + REPLACED)):
            yield key


async def sweep(bucket: Bucket, horizon: MetadataImage, pins: Pins, current_image: Callable[[], MetadataImage]) -> int:
    """Deletes objects of partitions and the pins that have ended, and returns how many.

    `current_image` returns the latest metadata. Brokers run on during a recovery, so one can happen at any time.

    :raises BucketError: try again.
    """

    def may_delete(key: str) -> bool:
        image = current_image()
        is_final = horizon.recovery.offset == image.recovery.offset or _stays_deleted(key, horizon, image)
        return is_final and not pins.keep(key)

    deleter = _Deleter(bucket)
    await deleter.delete(key async for key in _unneeded(bucket, horizon) if may_delete(key))
    await deleter.delete(_as_async(pins.ended_keys))
    return deleter.result()


def _stays_deleted(key: str, horizon: MetadataImage, recovered: MetadataImage) -> bool:
    """Returns True if an object's topic was deleted before a recovery, and the recovery has not brought it back.

    A recovery forgets which topics were deleted, so no later horizon would remove this object.
    """
    name = Name.of(key)
    assert name is not None
    topic_id = name.partition.topic_id
    has_come_back = topic_id in recovered.topic_names or recovered.was_deleted(topic_id)
    return horizon.was_deleted(topic_id) and not has_come_back


async def _as_async(keys: Iterable[str]) -> AsyncIterator[str]:
    for key in keys:
        yield key


class _Deleter:
    """Deletes objects, several at a time, and goes on if the store refuses some."""

    def __init__(self, bucket: Bucket) -> None:
        self._bucket = bucket
        self._count = 0
        self._error: BucketError | None = None  # of the first delete that has failed

    async def delete(self, keys: AsyncIterator[str]) -> list[str]:
        """Returns the keys of the objects that may still be there.

        :raises BucketError: the bucket is unavailable.
        """
        undeleted = []
        batch = []
        async for key in keys:
            batch.append(key)
            if len(batch) >= _DELETES_MAX:
                undeleted += await self._delete_batch(batch)
                batch = []
        return undeleted + await self._delete_batch(batch)

    def result(self) -> int:
        """Returns how many objects were deleted.

        :raises BucketError: some were not.
        """
        if self._error is not None:
            raise BucketError(f"cannot delete objects: {self._error}")
        return self._count

    async def _delete_batch(self, keys: list[str]) -> list[str]:
        undeleted = []

        async def delete(key: str) -> None:
            try:
                await self._bucket.delete(key)
                self._count += 1
            except BucketError as error:
                self._error = self._error or error
                undeleted.append(key)

        await asyncio.gather(*map(delete, keys))
        if len(undeleted) == _DELETES_MAX:  # in an outage, each further batch would wait for the time limit
            await self._bucket.require_own()
            await self._bucket.read_marker()
        return undeleted


async def _unneeded(bucket: Bucket, horizon: MetadataImage) -> AsyncIterator[str]:
    """Yields the keys of the objects that are no longer needed.

    Most are known by their names. A partition's list is read only if the others do not add up to its size.
    """
    sizes: Counter[TopicIdPartition] = Counter()
    async for key, name, size_bytes in _settled(bucket, horizon, None):
        record = horizon.remote_log(name.partition)
        if record.start_offset < name.end_offset <= record.end_offset:
            sizes[name.partition] += size_bytes
        else:
            yield key
    for partition, size_bytes in sizes.items():
        record = horizon.remote_log(partition)
        if size_bytes == record.size_bytes:
            continue
        try:
            object_list = await ObjectList.load(bucket, record)
        except UnreadableObjectError as error:  # its leader reports that
            logger.warning("sweep_skipped partition=%s error=%s", partition, error)
            continue
        listed = {entry.key for entry in object_list.objects}
        async for key, _, _ in _settled(bucket, horizon, partition):
            if key not in listed:
                yield key


async def _settled(
    bucket: Bucket, horizon: MetadataImage, partition: TopicIdPartition | None
) -> AsyncIterator[tuple[str, Name, int]]:
    """Yields the objects that either are listed by the horizon or never will be, with their names and sizes."""
    for prefix in sorted(bucket.owned):
        folder = prefix + LOGS if partition is None else folder_of(prefix, partition)
        async for key, size_bytes in bucket.list(folder):
            name = Name.of(key)
            if name is None:
                continue
            if (
                prefix != bucket.prefix  # a cluster that was taken over commits nothing any more
                or name.generation <= horizon.remote_log(name.partition).generation
                or horizon.was_deleted(name.partition.topic_id)  # a topic that is only absent proves nothing
            ):
                yield key, name, size_bytes
