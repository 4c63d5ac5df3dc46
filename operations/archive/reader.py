"""Reads the committed records of a topic between two offsets, and notes what it cannot get."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from time import monotonic
from typing import Final

from ...client.admin import AsyncAdmin
from ...client.async_consumer import AsyncConsumer
from ...client.consume.consumer_base import is_receiving
from ...client.structs import ConsumerRecord, TopicInfo
from ...proto.errors import CorruptRecordError, OffsetOutOfRangeError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicPartition
from .comparison import SILENT_S_MAX
from .copied import Copied
from .cut import LogCut, Logs, committed_records

_POLL_MS: Final = 1_000
_RECORDS_A_POLL: Final = 5_000


@dataclass(frozen=True, slots=True)
class Reader:
    """The clients of a backup. `consumer` reads only committed records."""

    admin: AsyncAdmin
    consumer: AsyncConsumer
    uncommitted: AsyncConsumer

    async def current_logs(self, topic: TopicInfo) -> Logs:
        """Returns what a topic has now, whatever the cut says."""
        names = [TopicPartition(topic.name, info.partition) for info in topic.partitions if info.leader is not None]
        starts = await self.consumer.beginning_offsets(names)
        stable = await self.consumer.end_offsets(names)
        ends = await self.uncommitted.end_offsets(names)
        return {name: LogCut(starts[name], stable[name], ends[name], ends[name]) for name in names}

    def before_open(
        self, topic: TopicInfo, begins: Mapping[TopicPartition, int], logs: Logs, copied: Copied
    ) -> AsyncIterator[ConsumerRecord]:
        """Yields the records from `begins` up to the first open transaction of each partition."""
        ends = {partition: logs[partition].stable for partition in begins}
        begins = {partition: begin for partition, begin in begins.items() if begin < ends[partition]}
        return read_range(self.admin, self.consumer, topic, begins, ends, copied)

    def committed(
        self, topic: TopicInfo, partition: TopicPartition, wanted: range, log: LogCut, copied: Copied
    ) -> AsyncIterator[ConsumerRecord]:
        """Yields the records in `wanted` that the cut has, also after an open transaction. It reads them twice."""

        def note_missed(count: int) -> None:
            copied.missed += count

        return committed_records(self.admin, topic, partition, wanted, log, note_missed)

    async def all_records(
        self, topic: TopicInfo, begins: Mapping[TopicPartition, int], logs: Logs, copied: Copied
    ) -> AsyncIterator[ConsumerRecord]:
        """Yields the records from `begins` up to the ends of `logs`."""
        async for record in self.before_open(topic, begins, logs, copied):
            yield record
        for partition, begin in begins.items():
            log = logs[partition]
            async for record in self.committed(topic, partition, range(max(begin, log.stable), log.end), log, copied):
                yield record


async def read_range(
    admin: AsyncAdmin,
    consumer: AsyncConsumer,
    topic: TopicInfo,
    begins: Mapping[TopicPartition, int],
    ends: Mapping[TopicPartition, int],
    copied: Copied,
) -> AsyncIterator[ConsumerRecord]:
    """Yields the records between these offsets. Notes in `copied` what it cannot get."""
    consumer.assign(list(begins))
    consumer.resume(*begins)  # the comparison may have paused them
    for partition, begin in begins.items():
        consumer.seek(partition, begin)
    left = set(begins)
    moved_s = monotonic()
    while left:
        try:
            polled = await consumer.poll(_POLL_MS, _RECORDS_A_POLL)
        except OffsetOutOfRangeError:
            missed = await _follow_retention(consumer, {partition: ends[partition] for partition in left})
            if not missed:
                raise  # the log was truncated, which the next backup notices
            copied.missed += missed
        except CorruptRecordError as error:
            if (damaged := error.topic_partition) is None:
                raise
            if damaged in left and await consumer.position(damaged) < ends[damaged]:
                copied.skipped.append(str(error))
            left.discard(damaged)
            consumer.pause(damaged)
        else:
            if polled or is_receiving(consumer):
                moved_s = monotonic()
            else:  # perhaps for ever
                await check_exists(admin, topic)
                if monotonic() - moved_s > SILENT_S_MAX:
                    copied.skipped += [
                        f"{partition}: its leader has sent nothing for {SILENT_S_MAX} s" for partition in left
                    ]
                    return
            for partition, records in polled.items():
                for record in records:
                    if record.offset < ends[partition]:
                        yield record
        for partition in tuple(left):  # a position also passes markers and what compaction has removed
            if await consumer.position(partition) >= ends[partition]:
                left.discard(partition)
                consumer.pause(partition)


async def _follow_retention(consumer: AsyncConsumer, ends: Mapping[TopicPartition, int]) -> int:
    """Seeks to the start of each log that retention has moved past the position. Returns the offsets that
    were missed.
    """
    missed = 0
    for partition, start in (await consumer.beginning_offsets(list(ends))).items():
        position = await consumer.position(partition)
        if position < start:
            missed += min(start, ends[partition]) - position
            consumer.seek(partition, start)
    return missed


async def check_exists(admin: AsyncAdmin, *topics: TopicInfo) -> None:
    """Checks that the topics still exist with the same ids.

    :raises UnknownTopicOrPartitionError: one of them was deleted, and perhaps created again
    """
    described = await admin.describe_topics([topic.name for topic in topics])
    if {topic.topic_id for topic in described} != {topic.topic_id for topic in topics}:
        raise UnknownTopicOrPartitionError("it was deleted and created again during the backup")
