"""An object store in memory, which all simulated brokers share, with the faults that real stores have."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextvars import Context
from random import Random

from klamm.broker.bucket.store import BucketError, Listed, MissingObjectError
from klamm.proto.records.batch import Buffer


class SimulatedBucket:
    """A `Store`. Brokers use it if their settings have remote.log.storage.url.

    It has no faults until a test sets them, one by one or with `misbehave`. A put or a delete that is on its way takes
    effect even if its process is killed or paused, or has cancelled it.
    """

    def __init__(self, seed: int = 0) -> None:
        self.random = Random(f"bucket {seed}")
        self.objects: dict[str, bytes] = {}
        self.calls: Counter[str] = Counter()
        self.delay_s = 0.01  # of each call
        self.jitter_s = 0.0  # up to this much is added
        self.is_down = False  # calls fail after their delay, and change nothing
        self.failing = 0.0  # the share of calls that fail like that
        self.unanswered = 0.0  # of puts and deletes that take effect, and fail
        self.late = 0.0  # of those that fail, and take effect up to `late_s` afterwards
        self.late_s = 20.0
        self.garbled = 0.0  # of puts that succeed, but store other bytes
        self.on_their_way = 0  # puts and deletes
        self.on_call: Callable[[str, str], None] = lambda kind, key: None  # runs in the caller's process

    def misbehave(self) -> None:
        """Draws a mix of delays and of faults of single calls. A client that tries again still makes progress."""
        random = self.random
        self.jitter_s = random.choice((0.0, 0.1, 0.8))
        self.failing, self.unanswered, self.late, self.garbled = (random.choice((0.0, 0.05, 0.15)) for _ in range(4))

    def heal(self) -> None:
        """Ends all faults of calls. Damaged objects stay damaged, and late calls still arrive (`on_their_way`)."""
        self.is_down, self.delay_s = False, 0.01
        self.jitter_s = self.failing = self.unanswered = self.late = self.garbled = 0.0

    def damage(self, key: str) -> bytes:
        """Flips a bit of a stored object, truncates it or loses it. Returns what it was, for putting it back."""
        intact = self.objects[key]
        if self.random.random() < 0.3:
            del self.objects[key]
        else:
            self.objects[key] = self._garble(intact)
        return intact

    def _garble(self, data: bytes) -> bytes:
        position = self.random.randrange(len(data) or 1)
        if not data or (position and self.random.random() < 0.4):
            return data[:position]
        return data[:position] + bytes([data[position] ^ 1 << self.random.randrange(8)]) + data[position + 1 :]

    def _happens(self, share: float) -> bool:
        return share > 0 and self.random.random() < share

    def _begin(self, kind: str, key: str) -> float:
        """Returns how long the call takes."""
        self.calls[kind] += 1
        self.on_call(kind, key)
        return self.delay_s + self.jitter_s * self.random.random() ** 2

    async def _read(self, kind: str, key: str) -> None:
        await asyncio.sleep(self._begin(kind, key))
        if self.is_down or self._happens(self.failing):
            raise BucketError("the bucket is down")

    async def _write(self, kind: str, key: str, data: bytes | None) -> None:
        delay_s, loop = self._begin(kind, key), asyncio.get_running_loop()
        if self.is_down or self._happens(self.failing):
            await asyncio.sleep(delay_s)
            raise BucketError("the bucket is down")
        is_late = self._happens(self.late)
        arrives_s = delay_s + self.random.uniform(0, self.late_s) if is_late else delay_s / 2
        self.on_their_way += 1
        loop.call_later(arrives_s, self._arrive, key, data, context=Context())  # outside of the caller's process
        await asyncio.sleep(delay_s)
        if is_late or self._happens(self.unanswered):
            raise BucketError(f"the {kind} has timed out")

    def _arrive(self, key: str, data: bytes | None) -> None:
        self.on_their_way -= 1
        if data is None:
            self.objects.pop(key, None)
        else:
            self.objects[key] = data

    async def put(self, key: str, data: Buffer) -> None:
        await self._write("put", key, self._garble(bytes(data)) if self._happens(self.garbled) else bytes(data))

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        await self._read("get", key)
        if key not in self.objects:
            raise MissingObjectError(f"{key} is missing")
        return self.objects[key][start:end]

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        await self._read("list", prefix)
        found = [Listed(key, len(data)) for key, data in self.objects.items() if key.startswith(prefix)]
        self.random.shuffle(found)
        for each in found:
            yield each

    async def delete(self, key: str) -> None:
        await self._write("delete", key, None)
