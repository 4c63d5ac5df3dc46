"""An object store in memory, which all simulated brokers share."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator

from klamm.broker.bucket.store import BucketError, Listed, MissingObjectError
from klamm.proto.records.batch import Buffer


class SimulatedBucket:
    """A `Store`. Brokers use it if their settings have remote.log.storage.url."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.calls: Counter[str] = Counter()
        self.delay_s = 0.01
        self.is_down = False

    async def _call(self, kind: str) -> None:
        self.calls[kind] += 1
        await asyncio.sleep(self.delay_s)
        if self.is_down:
            raise BucketError("the bucket is down")

    async def put(self, key: str, data: Buffer) -> None:
        await self._call("put")
        self.objects[key] = bytes(data)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        await self._call("get")
        if key not in self.objects:
            raise MissingObjectError(f"{key} is missing")
        return self.objects[key][start:end]

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        await self._call("list")
        for each in [Listed(key, len(data)) for key, data in reversed(self.objects.items()) if key.startswith(prefix)]:
            yield each

    async def delete(self, key: str) -> None:
        await self._call("delete")
        self.objects.pop(key, None)
