"""The registry's topic in memory: it compacts when it is told to, and its connections can be slow and lossy."""

import asyncio
from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from klamm.registry.log import LogError, LogInfo, UnusableTopicError
from klamm.registry.records import CLEANUP_HEADERS


class Record(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]] = ()
    timestamp: int = 0


class SchemasTopic:
    """`history` has all records, and `records` those that compaction has left."""

    def __init__(self, topic_id: str = "first", tombstone_retention_s: float = 3.0) -> None:
        self.info = LogInfo("a-cluster", topic_id, tombstone_retention_s)
        self.history: list[Record] = []
        self.records: list[Record] = []
        self.is_down = self.is_deleted = False
        self.grown = asyncio.Event()
        self._cleaned_at: dict[int, float] = {}

    def append(self, key: bytes | None, value: bytes | None, headers: Sequence[tuple[str, bytes | None]] = ()) -> int:
        record = Record(len(self.history), key, value, headers)
        self.history.append(record)
        self.records.append(record)
        self.grown.set()
        self.grown = asyncio.Event()
        return record.offset

    def compact(self, now_s: float, end_offset: int | None = None) -> None:
        """Cleans the records before `end_offset`. A tombstone stays for a while after it was first cleaned."""
        end = len(self.history) if end_offset is None else end_offset
        newest = {each.key: each.offset for each in self.records if each.offset < end}

        def stays(record: Record) -> bool:
            if newest[record.key] != record.offset:
                return False
            retention_s = self.info.tombstone_retention_s
            return record.value is not None or now_s < self._cleaned_at.setdefault(record.offset, now_s) + retention_s

        self.records = [each for each in self.records if each.offset >= end or stays(each)]


class TopicLog:
    """One instance's connection. With `faults`, that share of calls fails, before or after they take effect."""

    def __init__(self, topic: SchemasTopic, random: Random | None = None, faults: float = 0.0) -> None:
        self.topic = topic
        self.faults = faults
        self.reads_pause_until_s = 0.0
        self._random = random or Random(0)

    async def open(self) -> LogInfo:
        return self.topic.info

    async def end_offset(self) -> int:
        await self._travel()
        end_offset = len(self.topic.history)
        await self._travel()
        return end_offset

    async def read(self, offset: int) -> tuple[Sequence[Record], int]:
        if offset == len(self.topic.history):
            try:
                await asyncio.wait_for(self.topic.grown.wait(), 0.5)
            except TimeoutError:
                pass
        await asyncio.sleep(max(0.0, self.reads_pause_until_s - asyncio.get_running_loop().time()))
        await self._travel()
        rest = [each for each in self.topic.records if each.offset >= offset]
        taken = rest[: self._random.choice((1, 3, 20, 100))]
        return taken, len(self.topic.history) if len(taken) == len(rest) else taken[-1].offset + 1

    async def append(self, key: bytes, value: bytes) -> int:
        await self._travel()
        if self._random.random() < self.faults:
            asyncio.get_running_loop().call_later(self._random.uniform(0, 0.1), self.topic.append, key, value)
            raise LogError("timed out, and is still under way")
        offset = self.topic.append(key, value)
        await self._travel()
        return offset

    async def clean_up(self, keys: Sequence[bytes]) -> None:
        await self._travel()
        for key in keys:
            if self._random.random() >= self.faults * 3:  # each batch can fail by itself
                self.topic.append(key, None, CLEANUP_HEADERS)

    async def close(self) -> None:
        pass

    async def _travel(self) -> None:
        await asyncio.sleep(self._random.expovariate(500))
        if self.topic.is_deleted:
            raise UnusableTopicError("the topic was deleted")
        if self.topic.is_down or self._random.random() < self.faults / 4:
            raise LogError("connection lost")
