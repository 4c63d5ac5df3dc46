"""Deletes the objects that nothing can list any more. No object is deleted for its age.

It goes by a *horizon*: the oldest metadata that may still be restored. An object that the horizon does not list, and
whose generation is not above the horizon's, is in no later list either (`controller/decisions/remote_logs.py`). So a
sweep is safe with any metadata that were once committed, and several brokers may sweep at the same time.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator
from typing import Final

from ...cluster.image import MetadataImage
from ...proto.identifiers import TopicIdPartition
from ..bucket.bucket import Bucket
from ..bucket.object_list import ObjectList
from ..bucket.objects import LOGS, Name, folder_of
from ..bucket.store import UnreadableObjectError

logger = logging.getLogger(__name__)

_DELETES_MAX: Final = 16


async def sweep(bucket: Bucket, horizon: MetadataImage) -> int:
    """Returns how many objects it has deleted. :raises BucketError: try again."""
    count, doomed = 0, []
    async for key in _unneeded(bucket, horizon):
        doomed.append(key)
        if len(doomed) >= _DELETES_MAX:
            count, doomed = count + await _delete(bucket, doomed), []
    return count + await _delete(bucket, doomed)


async def _delete(bucket: Bucket, keys: list[str]) -> int:
    for outcome in await asyncio.gather(*map(bucket.delete, keys), return_exceptions=True):
        if outcome is not None:
            raise outcome
    return len(keys)


async def _unneeded(bucket: Bucket, horizon: MetadataImage) -> AsyncIterator[str]:
    """Most are known by their names. A partition's list is read only if the others do not add up to its size."""
    sizes: Counter[TopicIdPartition] = Counter()
    async for key, name, size_bytes in _settled(bucket, horizon, None):
        record = horizon.remote_log(name.partition)
        if record.start_offset < name.end_offset <= record.end_offset:
            sizes[name.partition] += size_bytes
        else:
            yield key
    for partition, size_bytes in sizes.items():
        if size_bytes != (record := horizon.remote_log(partition)).size_bytes:
            try:
                listed = {each.key for each in (await ObjectList.load(bucket, record)).objects}
            except UnreadableObjectError as error:  # its leader reports that
                logger.warning("sweep_skipped partition=%s error=%s", partition, error)
                continue
            async for key, _, _ in _settled(bucket, horizon, partition):
                if key not in listed:
                    yield key


async def _settled(
    bucket: Bucket, horizon: MetadataImage, partition: TopicIdPartition | None
) -> AsyncIterator[tuple[str, Name, int]]:
    """Yields the objects that either are listed by the horizon or never will be, with their names and sizes."""
    for prefix in sorted(bucket.owned):
        async for key, size_bytes in bucket.list(prefix + LOGS if partition is None else folder_of(prefix, partition)):
            if (name := Name.of(key)) is not None and (
                prefix != bucket.prefix  # a cluster that was taken over commits nothing any more
                or name.generation <= horizon.remote_log(name.partition).generation
                or horizon.was_deleted(name.partition.topic_id)  # a topic that is only absent proves nothing
            ):
                yield key, name, size_bytes
