"""Limits the bytes that wait in the inbox and the ladder of one topic, which no retention does.

The levels of a ladder may have different leaders. So the leader of the inbox asks them for their sizes, once in an
interval while producers write, and judges each batch by the latest answers.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from ...cluster.delay_topics import target_of
from ...cluster.image import MetadataImage
from ...proto.delays import SUFFIXES, WAITING_BYTES_LIMIT
from ...proto.errors import KafkaError
from ...proto.forwarding_pb2 import ForwardedPartition, ForwardedRequest
from ...transport.cancellation import end_tasks
from ..log.partition_log import PartitionLog
from ..peers.forwarder import Forwarder

MEASURE_SECONDS: Final = 1.0
_TIMEOUT_MS: Final = 1_000


class Backlog:
    """The waiting records of one topic, as the leader of its inbox knows them."""

    def __init__(self, forwarder: Forwarder, topic: str, bytes_max: int) -> None:
        self._forwarder = forwarder
        self._topic = topic
        self._bytes_max = bytes_max
        self._sizes: dict[tuple[str, int], int] = {}
        self._refusal = ""
        self._was_asked = False
        self._task: asyncio.Task[None] | None = None

    def refusal(self) -> str:
        """Returns the message for a producer if the inbox must take no more records, and otherwise ""."""
        self._was_asked = True
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._measure(), name="delay-backlog")
        return self._refusal

    async def stop(self) -> None:
        if self._task is not None:
            await end_tasks(self._task)

    async def _measure(self) -> None:
        """Measures until the producers are silent and the backlog is within its limit."""
        while self._was_asked or self._refusal:
            self._was_asked = False
            await asyncio.sleep(MEASURE_SECONDS)
            image = self._forwarder.image()
            names = [self._topic + suffix for suffix in SUFFIXES if target_of(image, self._topic + suffix)]
            partitions = [(name, partition.partition) for name in names for partition in image.topics[name].partitions]
            sizes = await asyncio.gather(*(self._size_of(name, number) for name, number in partitions))
            self._sizes = dict(zip(partitions, sizes, strict=True))
            self._refusal = self._refusal_at(image, sum(sizes))

    async def _size_of(self, name: str, number: int) -> int:
        """Returns the waiting bytes of a partition, or the last known size if its leader does not answer."""
        request = ForwardedRequest(measure=ForwardedPartition(topic=name, partition=number))
        with suppress(KafkaError):
            return (await self._forwarder.ask_leader(name, number, request, _TIMEOUT_MS)).waiting_bytes
        return self._sizes.get((name, number), 0)

    def _refusal_at(self, image: MetadataImage, size_bytes: int) -> str:
        limits = {f"the brokers' {WAITING_BYTES_LIMIT}": self._bytes_max}
        topic = image.topics.get(self._topic)
        if topic is not None and (retention_bytes := image.topic_config(topic.name).retention_bytes) >= 0:
            limits["the topic's retention.bytes"] = retention_bytes * len(topic.partitions)
        for setting, limit in limits.items():
            if size_bytes > limit:
                return (
                    f"{size_bytes} bytes of delayed records wait for {self._topic!r}, and the limit is {limit}. "
                    f"Wait until some have arrived, or raise {setting}"
                )
        return ""


def waiting_bytes(log: PartitionLog) -> int:
    """Returns the size of a log without the moved records, which stay on the disk until their segment is deleted.

    :raises KafkaError: the log cannot be read.
    """
    if log.log_start_offset >= log.log_end_offset:
        return 0
    try:
        first, position, _ = log.internals.reader.locate(log.log_start_offset)
    except OSError as error:
        raise log.storage.error("measuring the waiting records failed", error) from error
    return sum(segment.size for segment in log.segments.from_offset(first.base_offset)) - position
