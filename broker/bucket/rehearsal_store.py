"""The store of a cluster that rehearses a restore. It reads the original's bucket, and never changes it."""

from collections.abc import AsyncIterator

from ...proto.records.batch import Buffer
from .store import Listed, MissingObjectError, Store


class RehearsalStore:
    """A `Store` that shows the objects of two stores, and writes only to its own."""

    def __init__(self, original: Store, own: Store) -> None:
        self._original = original
        self._own = own

    async def put(self, key: str, data: Buffer) -> None:
        await self._own.put(key, data)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        try:
            return await self._own.get(key, start, end)
        except MissingObjectError:
            return await self._original.get(key, start, end)

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        own_keys = set()
        async for listed in self._own.list(prefix):
            own_keys.add(listed.key)
            yield listed
        async for listed in self._original.list(prefix):
            if listed.key not in own_keys:  # the restore has copied some objects
                yield listed

    async def delete(self, key: str) -> None:
        await self._own.delete(key)
