"""Follows the new records of a topic, in a way that a browser can resume."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from ..client import AsyncAdmin, AsyncConsumer, TopicPartition
from ..client.structs import TopicInfo
from .records.contents import Contents, ShownRecord
from .search import DECODED_AT_ONCE, READING, Query

_POLL_MS: Final = 500
_DESCRIBE_S: Final = 1.0


@dataclass(slots=True)
class Position:
    """How far a live view has come. It is empty before the view has begun."""

    topic_id: str = ""
    began_ms: int = 0
    unsearched: int = 0  # how many records could not be decoded, or are not JSON
    offsets: dict[int, int | None] = field(default_factory=dict)
    """The next offset by partition, or None until its end is known. A missing partition is newer than the view."""

    @classmethod
    def parse(cls, text: str) -> Position:
        """Reads the result of `str`.

        :raises ValueError: the text has another form
        """
        if not text:
            return cls()
        topic_id, began_ms, unsearched, *texts = text.split(",")
        offsets = {number: int(offset) if offset else None for number, offset in enumerate(texts)}
        return cls(topic_id, int(began_ms), int(unsearched), offsets)

    def __str__(self) -> str:
        offsets = (self.offsets[number] for number in range(len(self.offsets)))
        fields = (self.topic_id, self.began_ms, self.unsearched, *offsets)
        return ",".join("" if content is None else str(content) for content in fields)

    def follow(self, topic: TopicInfo) -> None:
        """Adds the partitions that are new. All their records are new too, unless the view only begins."""
        start = 0 if self.topic_id else None
        if self.topic_id != topic.topic_id.hex:
            self.topic_id = topic.topic_id.hex
            self.began_ms = int(time.time() * 1000)
            self.offsets.clear()
        for partition in topic.partitions:
            self.offsets.setdefault(partition.partition, start)


async def tail(
    settings: Mapping[str, Any],
    admin: Callable[[], AsyncAdmin],
    query: Query,
    contents: Contents,
    position: Position,
) -> AsyncGenerator[ShownRecord | None]:
    """Yields the new records that the query selects, until the topic is replaced.

    Whenever it yields, `position` is just after that record. In between, it yields None to report the position.

    :raises KafkaError: the topic cannot be read
    """
    clock = asyncio.get_running_loop().time
    async with AsyncConsumer(**{**settings, **READING}) as consumer:
        while True:
            (topic,) = await admin().describe_topics([query.topic])
            if consumer.assignment() and position.topic_id != topic.topic_id.hex:
                return
            since_ms = position.began_ms if position.topic_id else None
            position.follow(topic)
            await _assign(consumer, topic, query.partition, position, since_ms)
            yield None
            if not consumer.assignment():  # no partition has a leader
                await asyncio.sleep(_DESCRIBE_S)
                continue
            until_s = clock() + _DESCRIBE_S
            while clock() < until_s:
                polled = await consumer.poll(timeout_ms=_POLL_MS, max_records=DECODED_AT_ONCE)
                for partition, records in polled.items():
                    for record in await contents.show(query.topic, records):
                        position.offsets[partition.partition] = record.offset + 1
                        verdict = query.selects(record)
                        position.unsearched += verdict is None
                        if verdict:
                            yield record


async def _assign(
    consumer: AsyncConsumer, topic: TopicInfo, only: int | None, position: Position, since_ms: int | None
) -> None:
    """Adds the partitions that the consumer does not read yet. One without a leader waits until it has an end.

    :param since_ms: when the view began, or None if it begins now
    """
    wanted = {
        TopicPartition(topic.name, partition.partition)
        for partition in topic.partitions
        if only in (None, partition.partition)
        and (partition.leader is not None or position.offsets[partition.partition] is not None)
    }
    added = wanted - consumer.assignment()
    if without_offset := [partition for partition in added if position.offsets[partition.partition] is None]:
        for partition, start in (await _starts(consumer, without_offset, since_ms)).items():
            position.offsets[partition.partition] = start
    if added:
        consumer.assign(consumer.assignment() | added)
    for partition in added:
        consumer.seek(partition, position.offsets[partition.partition] or 0)


async def _starts(
    consumer: AsyncConsumer, partitions: list[TopicPartition], since_ms: int | None
) -> dict[TopicPartition, int]:
    """Returns where the new records begin. Only timestamps can tell if a partition had no leader at `since_ms`."""
    ends = await consumer.end_offsets(partitions)
    if since_ms is None:
        return ends
    by_time = await consumer.offsets_for_times(dict.fromkeys(partitions, since_ms))
    return {name: ends[name] if first is None else min(first.offset, ends[name]) for name, first in by_time.items()}
