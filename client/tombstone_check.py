"""A producer's check, before its first tombstone for a compacted topic, that it places keys as the topic has them."""

import asyncio
from contextlib import suppress
from itertools import islice
from typing import Final
from uuid import UUID

from ..proto.errors import (
    CorruptRecordError,
    KafkaConfigurationError,
    KafkaTimeoutError,
    OffsetOutOfRangeError,
    TopicAuthorizationFailedError,
)
from ..proto.identifiers import TopicPartition
from ..proto.records.batch import batches
from ..proto.records.codec import decode_errors, read_batch
from ..proto.records.visibility import is_for_readers
from .admin import AsyncAdmin
from .admin.compaction import compaction_of
from .network.single_fetch import fetch_batches
from .produce.producer_core import ProducerCore
from .strategies.placement import SAMPLED_RECORDS_MAX, SampledKey, reason_keys_would_miss, sample_starts
from .structs import EARLIEST, LATEST

_FETCH_BYTES: Final = 64 * 1024
_MARGIN_MS: Final = 100
"""Added to the wait for an unknown topic, so that the error of its look-up arrives, which gives the reason."""


class TombstoneCheck:
    """What one producer has found out about its topics. A check that fails is repeated for the next tombstone."""

    def __init__(self, core: ProducerCore) -> None:
        self._core = core
        self._refusals: dict[str, str | None] = {}
        self.running: dict[str, asyncio.Task[None]] = {}
        self.for_batches: Final = self.wait  # always the same object, so that tombstones can share a batch

    def needs_wait(self, topic: str, key: bytes | None, partition: int | None) -> bool:
        """Returns True if a record without a value must wait for its topic's check. Any thread can call it.

        :raises KafkaConfigurationError: the tombstone could miss its key
        """
        if key is None or partition is not None or self._core.config.partitioner is not None:
            return False
        self._raise_refusal(topic)
        return topic not in self._refusals

    def _start(self, topic: str) -> asyncio.Task[None]:
        """Returns the task that checks a topic. It goes on if its callers give up, so that later ones need not wait."""
        if topic not in self.running:
            task = self.running[topic] = self._core.loop.create_task(self._check(topic))
            task.add_done_callback(lambda _: self._finish(topic))
        return self.running[topic]

    async def wait(self, topic: str) -> None:
        """Waits for the check of a topic. Callers go on in the order in which they came.

        :raises KafkaConfigurationError: a tombstone could miss its key
        :raises KafkaTimeoutError: it took longer than `max_block_ms`
        :raises KafkaError: the topic cannot be looked up or read
        """
        task = self._start(topic)
        await self.keep_order(topic)
        if not task.done():
            raise KafkaTimeoutError(
                f"could not see within {self._core.config.max_block_ms} ms how the keys of the topic {topic!r} are "
                "placed, so the tombstone was not sent. Try again, or name a partitioner to skip this check"
            )
        task.result()
        self._raise_refusal(topic)

    async def keep_order(self, topic: str) -> None:
        """Waits while a topic is checked, because a record that overtook a waiting tombstone would be deleted by it."""
        if task := self.running.get(topic):
            limit_ms = self._core.config.max_block_ms + (0 if self._core.knows(topic) else _MARGIN_MS)
            await asyncio.wait([task], timeout=limit_ms / 1000)

    def _raise_refusal(self, topic: str) -> None:
        if refusal := self._refusals.get(topic):
            raise KafkaConfigurationError(refusal)

    def _finish(self, topic: str) -> None:
        task = self.running.pop(topic)
        if not task.cancelled():
            task.exception()  # those who still wait get it, and any later tombstone tries again

    async def _check(self, topic: str) -> None:
        if topic in self._refusals:  # another thread was quicker
            return
        core = self._core
        await core.wait_for_topic(topic, core.config.max_block_ms)
        admin = AsyncAdmin._sharing(core.config, core.cluster)
        count = len(core.partitions_for(topic) or ())
        keys: list[SampledKey] = []
        if count > 1 and await compaction_of(admin, topic):
            with suppress(TopicAuthorizationFailedError):
                keys = await _sample(admin, topic, count)
        self._refusals[topic] = reason_keys_would_miss(topic, keys, count, 'partitioner="{}"')


async def _sample(admin: AsyncAdmin, topic: str, partition_count: int) -> list[SampledKey]:
    """Reads with the producer's own connections. A consumer would need others, and another login."""
    (described,) = await admin.describe_topics([topic])
    names = [TopicPartition(topic, number) for number in range(partition_count)]
    offsets = [await admin.list_offsets(dict.fromkeys(names, at)) for at in (EARLIEST, LATEST)]
    firsts, ends = ({name: entry.offset for name, entry in by_name.items() if entry is not None} for by_name in offsets)
    keys: list[SampledKey] = []
    for starts in sample_starts(firsts, ends):
        for name, start in starts.items():
            with suppress(OffsetOutOfRangeError):  # retention has just deleted these records
                keys += await _first_keys(admin, described.topic_id, name, range(start, ends[name]))
    return keys


async def _first_keys(admin: AsyncAdmin, topic_id: UUID, name: TopicPartition, offsets: range) -> list[SampledKey]:
    """Returns the keys of the first few records. Compaction may have left none at the first offsets."""
    keys: list[SampledKey] = []
    offset = offsets.start
    while offset < offsets.stop:
        data = await fetch_batches(
            admin._client(), name, topic_id, offset, _FETCH_BYTES, admin._config.request_timeout_ms
        )
        for position, header in batches(data):
            offset = header.next_offset
            if is_for_readers(header):
                keys += _keys_in(data[position : position + header.size_bytes], name, offsets.start)
            if len(keys) >= SAMPLED_RECORDS_MAX:
                return keys[:SAMPLED_RECORDS_MAX]
    return keys


def _keys_in(batch: bytes, name: TopicPartition, start: int) -> list[SampledKey]:
    try:
        records = islice((record for record in read_batch(batch) if record.offset >= start), SAMPLED_RECORDS_MAX)
        return [SampledKey(name.partition, record.offset, record.key, record.value is None) for record in records]
    except decode_errors() as error:
        raise CorruptRecordError(f"{name}: cannot decode the records from offset {start}: {error}") from error
