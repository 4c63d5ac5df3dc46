"""Limits the bytes that wait in the inbox and the ladder of one topic, which no retention does.

The levels of a ladder may have different leaders. So the leader of the inbox asks them for their sizes, once in an
interval while producers write, and judges each batch by the latest answers. So does a broker that writes retries.
"""

import asyncio
from contextlib import suppress
from typing import Final

from ...base.background import keep_running, run_together
from ...cluster.delay_topics import target_of
from ...proto.delays import SUFFIXES, WAITING_BYTES_LIMIT
from ...proto.errors import KafkaError
from ...proto.forwarding_pb2 import ForwardedPartition, ForwardedRequest
from ...transport.cancellation import end_tasks
from ..log.partition_log import PartitionLog
from ..log.views.copy_source import bytes_from
from ..peers.forwarder import Forwarder

MEASURE_SECONDS: Final = 1.0
_TIMEOUT_MS: Final = 1_000
_RETRY_SHARE: Final = 0.5
"""Retries stop at this part of the limit, so that a reader cannot use up the room of the producers."""
_UNMEASURED_SHARE: Final = 0.01
"""A broker writes this part of the limit in retries before it measures, so that occasional ones cost no requests."""


class Backlog:
    """The waiting records of one topic, as one broker knows them."""

    def __init__(self, forwarder: Forwarder, topic: str, bytes_max: int) -> None:
        self._forwarder = forwarder
        self._topic = topic
        self._bytes_max = bytes_max
        self._sizes: dict[tuple[str, int], int] = {}
        self._unmeasured_bytes = 0  # of the retries that `_sizes` may lack
        self._refusal = ""
        self._was_asked = False
        self._task: asyncio.Task[None] | None = None

    def refusal(self) -> str:
        """Returns the message for a producer if the inbox must take no more records, and otherwise ""."""
        self._measure_soon()
        return self._refusal

    def admit_retry(self, size_bytes: int) -> bool:
        """Counts the copy of a released job, or returns False if there is no room for it."""
        has_room = size_bytes <= self._room_for_retries()
        if has_room:
            self._unmeasured_bytes += size_bytes
        if not has_room or self._unmeasured_bytes > _UNMEASURED_SHARE * min(self._limits().values()):
            self._measure_soon()
        return has_room

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def stop(self) -> None:
        if self._task is not None:
            await end_tasks(self._task)

    def _room_for_retries(self) -> float:
        return _RETRY_SHARE * min(self._limits().values()) - sum(self._sizes.values()) - self._unmeasured_bytes

    def _measure_soon(self) -> None:
        self._was_asked = True
        if self._task is None or self._task.done():
            self._task = keep_running(self._measure, name="delay-backlog")

    async def _measure(self) -> None:
        """Measures until the writers are silent and the backlog is within its limits."""
        while self._was_asked or self._room_for_retries() < 0:
            self._was_asked = False
            admitted_bytes = self._unmeasured_bytes
            await asyncio.sleep(MEASURE_SECONDS)
            image = self._forwarder.image()
            names = [self._topic + suffix for suffix in SUFFIXES if target_of(image, self._topic + suffix)]
            partitions = [(name, partition.partition) for name in names for partition in image.topics[name].partitions]
            sizes = await run_together(*(self._size_of(name, number) for name, number in partitions))
            self._sizes = dict(zip(partitions, sizes, strict=True))
            self._unmeasured_bytes -= admitted_bytes
            self._refusal = self._refusal_at(sum(sizes))

    async def _size_of(self, name: str, number: int) -> int:
        """Returns the waiting bytes of a partition, or the last known size if its leader does not answer."""
        request = ForwardedRequest(measure=ForwardedPartition(topic=name, partition=number))
        with suppress(KafkaError):
            return (await self._forwarder.ask_leader(name, number, request, _TIMEOUT_MS)).waiting_bytes
        return self._sizes.get((name, number), 0)

    def _limits(self) -> dict[str, int]:
        """Returns the limits in bytes, by the settings that they come from."""
        image = self._forwarder.image()
        limits = {f"the brokers' {WAITING_BYTES_LIMIT}": self._bytes_max}
        topic = image.topics.get(self._topic)
        if topic is not None and (retention_bytes := image.topic_config(topic.name).retention_bytes) >= 0:
            limits["the topic's retention.bytes"] = retention_bytes * len(topic.partitions)
        return limits

    def _refusal_at(self, size_bytes: int) -> str:
        for setting, limit in self._limits().items():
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
    return bytes_from(log, log.log_start_offset)
