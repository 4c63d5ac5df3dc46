"""A cluster's view of its store. It writes only below its own prefix, so a restored copy cannot harm the original."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Final

from ...base.bucket_url import REPLACED, BucketUrl
from ...base.invariant import invariant
from ...node.process.file_system import FileSystem
from ...proto.records.batch import Buffer
from .config import BucketConfig
from .folder_store import FolderStore
from .objects import cluster_of
from .rehearsal_store import RehearsalStore
from .store import BucketError, Listed, MissingObjectError, Store

WAS_REPLACED: Final = "this cluster was replaced by one that was restored from its bucket with --take-over"


def open_store(config: BucketConfig, file_system: FileSystem) -> Store:
    """Opens the store that the configuration names. Call it in the process that uses the store."""
    store = _open_url(config, file_system)
    if config.rehearsal_folder:
        return RehearsalStore(store, FolderStore(file_system, config.rehearsal_folder, config.request_timeout_ms))
    return store


def _open_url(config: BucketConfig, file_system: FileSystem) -> Store:
    assert config.url is not None
    url = BucketUrl.parse(config.url)
    if url.scheme == "file":
        return FolderStore(file_system, url.path, config.request_timeout_ms)
    from .cloud_store import CloudStore  # only now, because it imports obstore

    return CloudStore(config, url)


class Bucket:
    """Wraps a `Store`, counts its calls, and refuses to change a bucket that is not the cluster's. One per broker."""

    def __init__(self, store: Store, cluster_id: str) -> None:
        self.store = store
        self.prefix = f"{cluster_id}/"
        self.owned = {self.prefix}
        """The prefixes below which it may delete: its own, and those of clusters that it has taken over."""
        self.counts: Counter[tuple[str, str]] = Counter()
        """Its keys are "calls", "errors" or "bytes", and then "put", "get", "list" or "delete"."""
        self.marker = ""
        """The key of an object that the cluster's bucket has. `BucketCheck` sets it, and uses the following ones."""
        self.refusal = ""  # why this bucket is not known to be the cluster's
        self.marker_losses = 0  # how often the marker was found missing; other objects may have gone with it
        self.is_replaced = False
        self.failed_key = ""  # of the last get that has failed
        self.was_checked = asyncio.Event()
        self.was_checked.set()

    async def put(self, key: str, data: Buffer) -> None:
        invariant(key.startswith(self.prefix), f"{key} is not below the cluster's prefix")
        with self._call("put"):
            await self.require_own()
            await self.store.put(key, data)
        self.counts["bytes", "put"] += len(data)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        with self._call("get"):
            try:
                data = await self.store.get(key, start, end)
            except MissingObjectError:
                await self.require_own()
                await self.read_marker()  # a missing bucket can look like a missing object
                raise
            except BucketError:
                self.failed_key = key
                raise
        self.counts["bytes", "get"] += len(data)
        return data

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        with self._call("list"):
            await self.require_own()
            async for listed in self.store.list(prefix):
                yield listed

    async def delete(self, key: str) -> None:
        invariant(key.startswith(tuple(self.owned)), f"{key} belongs to another cluster")
        with self._call("delete"):
            await self.require_own()
            await self.store.delete(key)

    async def read_marker(self) -> None:
        """Reads the object that marks the bucket as the cluster's.

        :raises BucketError: the bucket is unavailable, or not the cluster's.
        """
        if not self.marker or await self._has(self.marker):
            self.is_replaced = False
            return
        self.is_replaced = await self._has(self.prefix + REPLACED)
        is_inherited = not self.marker.startswith(self.prefix)
        if self.is_replaced:
            self.refusal = WAS_REPLACED
        elif is_inherited and await self._has(f"{cluster_of(self.marker)}/{REPLACED}"):
            return
        else:
            self.refusal = (
                f"the marker {self.marker} is missing, so this is another bucket than the cluster's, or it was "
                "emptied; give all brokers the same remote.log.storage.url, or put the objects back"
            )
        self.marker_losses += 1
        raise BucketError(self.refusal)

    async def _has(self, key: str) -> bool:
        try:
            await self.store.get(key)
        except MissingObjectError:
            return False
        return True

    async def require_own(self) -> None:
        """Waits for the first check.

        :raises BucketError: the bucket is not known to be the cluster's.
        """
        await self.was_checked.wait()
        if self.refusal:
            raise BucketError(self.refusal)

    @contextmanager
    def _call(self, operation: str) -> Iterator[None]:
        self.counts["calls", operation] += 1
        try:
            yield
        except BucketError:
            self.counts["errors", operation] += 1
            raise
