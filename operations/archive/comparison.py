"""Finds the topics whose logs have lost records that a backup has copied, as after an unclean election.

New records then get offsets that were copied already. The next backup would skip them, and join two histories.
"""

from collections.abc import Mapping
from time import monotonic
from typing import Any, Final

from ...client.async_consumer import AsyncConsumer
from ...client.consume.consumer_base import is_receiving
from ...client.structs import TopicInfo
from ...proto.errors import KafkaError, KafkaTimeoutError, OffsetOutOfRangeError
from ...proto.identifiers import TopicPartition
from ...proto.records.codec import DecodedRecord
from .archive import Archive
from .cut import Logs
from .manifest import ArchivedTopic, Manifest
from .topic_watch import TopicWatch

SILENT_S_MAX: Final = 30
"""After this time without a record, a backup goes on with the next topic. New leaders are elected sooner."""
_POLL_MS: Final = 100


async def compare(
    archive: Archive,
    before: Manifest | None,
    consumer: AsyncConsumer,
    topics: list[TopicInfo],
    logs: Mapping[str, Logs],
    watch: TopicWatch,
) -> tuple[set[str], dict[str, KafkaError]]:
    """Returns the ids of the topics that no longer have what was copied of them last, and why others cannot be
    compared.

    The consumer must have `auto_offset_reset="none"`. It must read uncommitted, because the last record of a backup can
    follow a transaction that is still open.
    """
    archived = {} if before is None else {topic.topic_id: topic for topic in before.topics}
    truncated = set()
    unchecked = {}
    for topic in topics:
        known = archived.get(str(topic.topic_id))
        if known is None:
            continue
        try:
            async with watch.until_deleted(topic):
                if await _was_truncated(archive, known, consumer, logs[topic.name]):
                    truncated.add(str(topic.topic_id))
        except KafkaError as error:
            unchecked[topic.name] = error
    return truncated, unchecked


async def _was_truncated(archive: Archive, known: ArchivedTopic, consumer: AsyncConsumer, logs: Logs) -> bool:
    """Compares the last record of each partition. Where there is none to compare, its leader epoch decides: compaction
    may have removed it, or the new history has a marker in its place."""
    lasts = {
        partition: last
        for partition in logs
        if (last := archive.partition_of(known, partition.partition).last_record()) is not None
    }
    if not lasts:
        return False
    if any(logs[partition].end <= last.offset for partition, (last, _) in lasts.items()):
        return True
    offsets = {partition: last.offset for partition, (last, _) in lasts.items() if logs[partition].start <= last.offset}
    records = await _records_at(consumer, offsets)
    if any(content_of(record) != content_of(lasts[partition][0]) for partition, record in records.items()):
        return True
    return await _have_diverged(
        consumer, {partition: lasts[partition] for partition in offsets.keys() - records.keys()}
    )


async def _records_at(consumer: AsyncConsumer, offsets: Mapping[TopicPartition, int]) -> dict[TopicPartition, Any]:
    """Leaves out the partitions that have no record at their offset."""
    consumer.assign(list(offsets))
    for partition, offset in offsets.items():
        consumer.seek(partition, offset)
    by_partition = {}
    left = set(offsets)
    moved_s = monotonic()
    while left:
        for partition, (record, *_) in (await consumer.poll(_POLL_MS, 1)).items():
            if record.offset == offsets[partition]:
                by_partition[partition] = record
        for partition in tuple(left):
            if await consumer.position(partition) > offsets[partition]:
                left.discard(partition)
                consumer.pause(partition)
                moved_s = monotonic()
        moved_s = _check_silence(consumer, moved_s)
    return by_partition


async def _have_diverged(consumer: AsyncConsumer, lasts: Mapping[TopicPartition, tuple[DecodedRecord, int]]) -> bool:
    """Asks the leaders whether the epochs of these records reach as far as they did (KIP-320)."""
    consumer.assign([])  # forgets the ends of the logs, by which an answer is noticed
    consumer.assign(list(lasts))
    for partition, (last, leader_epoch) in lasts.items():
        consumer.seek(partition, last.offset + 1, leader_epoch)
    moved_s = monotonic()
    try:
        while any(consumer.highwater(partition) is None for partition in lasts):
            await consumer.poll(_POLL_MS, 1)
            consumer.pause(*(partition for partition in lasts if consumer.highwater(partition) is not None))
            moved_s = _check_silence(consumer, moved_s)
    except OffsetOutOfRangeError:
        return True
    return False


def _check_silence(consumer: AsyncConsumer, since_s: float) -> float:
    """Returns since when nothing has arrived, and raises KafkaTimeoutError if that is too long."""
    if is_receiving(consumer):
        return monotonic()
    if monotonic() - since_s > SILENT_S_MAX:
        raise KafkaTimeoutError(f"a leader has sent nothing for {SILENT_S_MAX} s")
    return since_s


def content_of(record: Any) -> tuple[object, ...]:
    """Returns what two copies of a record have in common."""
    return record.offset, record.timestamp, record.key, record.value
