"""A cluster's view of its store. It writes only below its own prefix, so a restored copy cannot harm the original."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ...cluster.invariant import invariant
from ...cluster.process.file_system import FileSystem
from ...proto.records.batch import Buffer
from .config import BucketConfig
from .folder_store import FolderStore
from .store import Listed, Store


def open_store(config: BucketConfig, file_system: FileSystem) -> Store:
    """Call it in the process that uses the store."""
    assert config.url is not None
    return FolderStore(file_system, config.url.removeprefix("file://"))


class Bucket:
    """Has the methods of a `Store`. One per broker."""

    def __init__(self, store: Store, cluster_id: str) -> None:
        self.store = store
        self.prefix = f"{cluster_id}/"
        self.owned = {self.prefix}
        """The prefixes below which it may delete: its own, and those of clusters that it has taken over."""

    async def put(self, key: str, data: Buffer) -> None:
        invariant(key.startswith(self.prefix), f"{key} is not below the cluster's prefix")
        await self.store.put(key, data)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        return await self.store.get(key, start, end)

    def list(self, prefix: str) -> AsyncIterator[Listed]:
        return self.store.list(prefix)

    async def delete(self, key: str) -> None:
        invariant(key.startswith(tuple(self.owned)), f"{key} belongs to another cluster")
        await self.store.delete(key)
