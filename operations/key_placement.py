"""Checks that keep each key of a compacted topic in one partition.

Compaction works within a partition. A value or a tombstone that goes to another partition than the earlier records of
its key replaces none of them, so they stay for good.
"""

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from ..client.reading import POLL_TO_END_MS, Offsets, RangeConsumer
from ..client.strategies.placement import SAMPLED_RECORDS_MAX, SampledKey, reason_keys_would_miss, sample_starts
from ..client.structs import ConsumerRecord
from ..proto.errors import KafkaTimeoutError, UnknownTopicOrPartitionError
from ..proto.identifiers import TopicPartition

if TYPE_CHECKING:
    from ..client.admin import Admin

_READ_SECONDS_MAX: Final = 60


def compaction_of(admin: Admin, topic: str) -> bool | None:
    """The blocking form of `admin.compaction.compaction_of`."""
    return admin._compaction_of(topic)


def reason_not_to_add_partitions(admin: Admin, topic: str, count: int, changes: Mapping[str, str | None]) -> str | None:
    """The blocking form of `admin.compaction.reason_not_to_add_partitions`."""
    return admin._reason_not_to_add_partitions(topic, count, changes)


def reason_not_to_write_keys(consumer: RangeConsumer, topic: str, option: str) -> str | None:
    """Reads a few records of a topic. Returns a refusal if the default partitioner would put one elsewhere.

    It takes over the consumer's assignment.

    :param option: how the user names a partitioner, with {} for the name
    :raises TopicAuthorizationFailedError: the user may not read the topic, which is no reason to refuse a write
    :raises KafkaError: the records cannot be read for another reason
    """
    try:
        partitions = [TopicPartition(topic, number) for number in sorted(consumer.partitions_for_topic(topic) or ())]
        records = _sample(consumer, partitions) if len(partitions) > 1 else []
    except UnknownTopicOrPartitionError:
        return None
    return reason_keys_would_miss(topic, records, len(partitions), option)


def _sample(consumer: RangeConsumer, partitions: list[TopicPartition]) -> list[SampledKey]:
    firsts = consumer.beginning_offsets(partitions)
    ends = consumer.end_offsets(partitions)
    return [
        SampledKey(record.partition, record.offset, record.key, record.value is None)
        for starts in sample_starts(firsts, ends)
        for record in _first_records(consumer, starts, ends)
    ]


def _first_records(consumer: RangeConsumer, starts: Offsets, ends: Offsets) -> list[ConsumerRecord]:
    """Returns a few records from each of these offsets on. Compaction may have left none at the offsets themselves."""
    if not starts:
        return []
    consumer.assign(starts)
    for name, offset in starts.items():
        consumer.seek(name, offset)
    sampled: dict[TopicPartition, list[ConsumerRecord]] = {name: [] for name in starts}
    reading = set(starts)
    deadline = time.monotonic() + _READ_SECONDS_MAX
    while reading:
        if time.monotonic() > deadline:
            topic, number = min(reading)
            raise KafkaTimeoutError(f"partition {number} of {topic!r} could not be read to see how its keys are placed")
        for name, records in consumer.poll(timeout_ms=POLL_TO_END_MS, max_records=SAMPLED_RECORDS_MAX).items():
            sampled[name] += records
        done = {
            name
            for name in reading
            if len(sampled[name]) >= SAMPLED_RECORDS_MAX or consumer.position(name) >= ends[name]
        }
        if done:
            consumer.pause(*done)
            reading -= done
    consumer.unsubscribe()
    return [record for records in sampled.values() for record in records]
