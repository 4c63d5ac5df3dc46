"""A cluster's view of its store. It writes only below its own prefix, so a restored copy cannot harm the original."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

from ...cluster.invariant import invariant
from ...cluster.process.file_system import FileSystem
from ...proto.bucket_url import BucketUrl
from ...proto.records.batch import Buffer
from .config import BucketConfig
from .folder_store import FolderStore
from .store import BucketError, Listed, Store


def open_store(config: BucketConfig, file_system: FileSystem) -> Store:
    """Call it in the process that uses the store."""
    assert config.url is not None
    return FolderStore(file_system, BucketUrl.parse(config.url).path)


class Bucket:
    """Has the methods of a `Store`. One per broker."""

    def __init__(self, store: Store, cluster_id: str) -> None:
        self.store = store
        self.prefix = f"{cluster_id}/"
        self.owned = {self.prefix}
        """The prefixes below which it may delete: its own, and those of clusters that it has taken over."""
        self.counts: Counter[tuple[str, str]] = Counter()
        """Its keys are "calls", "errors" or "bytes", and then "put", "get", "list" or "delete"."""

    async def put(self, key: str, data: Buffer) -> None:
        invariant(key.startswith(self.prefix), f"{key} is not below the cluster's prefix")
        with self._call("put"):
            await self.store.put(key, data)
        self.counts["bytes", "put"] += len(data)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        with self._call("get"):
            data = await self.store.get(key, start, end)
        self.counts["bytes", "get"] += len(data)
        return data

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        with self._call("list"):
            async for each in self.store.list(prefix):
                yield each

    async def delete(self, key: str) -> None:
        invariant(key.startswith(tuple(self.owned)), f"{key} belongs to another cluster")
        with self._call("delete"):
            await self.store.delete(key)

    @contextmanager
    def _call(self, operation: str) -> Iterator[None]:
        self.counts["calls", operation] += 1
        try:
            yield
        except BucketError:
            self.counts["errors", operation] += 1
            raise
