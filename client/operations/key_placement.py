"""Checks that keep each key of a compacted topic in one partition.

Compaction works within a partition. A value or a tombstone that goes to another partition than the earlier records of
its key replaces none of them, so they stay for good.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from ...proto.errors import KafkaTimeoutError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicPartition
from ..strategies.partitioner import CRC32_PARTITIONER, DEFAULT_PARTITIONER, KeyHashes, PartitionerName
from ..structs import EARLIEST, LATEST, ConfigResource, ConfigResourceType, ConsumerRecord
from .offsets import offsets_by_time
from .partitions import name_of
from .reading import POLL_TO_END_MS, Offsets, RangeConsumer

if TYPE_CHECKING:
    from ..admin import Admin

_POLICY: Final = "cleanup.policy"
_PARTITIONS_MAX: Final = 8
_RECORDS_MAX: Final = 20
"""How many records are read at each end of a partition."""
_READ_SECONDS_MAX: Final = 60


def is_compacted(settings: Mapping[str, str | None]) -> bool:
    """Returns True if these settings of a topic turn compaction on."""
    return "compact" in (settings.get(_POLICY) or "")


def compaction_of(admin: Admin, topic: str) -> bool | None:
    """Returns whether a topic is compacted, or None if the user may not see its settings. A missing topic is not."""
    try:
        (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
    except TopicAuthorizationFailedError:
        return None
    except UnknownTopicOrPartitionError:
        return False
    return is_compacted({entry.name: entry.value for entry in entries})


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
    keyed = [record for record in records if record.key]  # librdkafka puts empty keys anywhere
    # Tombstones that have missed their keys say nothing about where the values are.
    keyed = [record for record in keyed if record.value is not None] or keyed
    misplaced = _first_misplaced(keyed, len(partitions), DEFAULT_PARTITIONER)
    if misplaced is None:
        return None
    if _first_misplaced(keyed, len(partitions), CRC32_PARTITIONER) is None:
        return (
            f"the keys of the topic {topic!r} were placed by CRC-32, as confluent-kafka does, so new values "
            f"and tombstones would miss them. To place keys in the same way, use {option.format(CRC32_PARTITIONER)}"
        )
    return (
        f"the key at offset {misplaced.offset} of partition {misplaced.partition} belongs in another partition of the "
        f"topic {topic!r}, so new values and tombstones would miss it. Partitions may have been added, or a "
        "producer places keys in its own way. Write to the partition that has the key, or write anyway with "
        f"{option.format(DEFAULT_PARTITIONER)}"
    )


def _first_misplaced(
    records: Iterable[ConsumerRecord], partition_count: int, partitioner: PartitionerName
) -> ConsumerRecord | None:
    hashes = KeyHashes(partitioner)
    return next(
        (record for record in records if hashes.partition(record.key, partition_count) != record.partition), None
    )


def _sample(consumer: RangeConsumer, partitions: list[TopicPartition]) -> list[ConsumerRecord]:
    """Returns the oldest and the newest records of some partitions. The oldest reveal partitions that were added."""
    firsts = consumer.beginning_offsets(partitions)
    ends = consumer.end_offsets(partitions)
    filled = [name for name in partitions if firsts[name] < ends[name]][:_PARTITIONS_MAX]
    oldest = {name: firsts[name] for name in filled}
    newest = {name: ends[name] - _RECORDS_MAX for name in filled if ends[name] - _RECORDS_MAX > firsts[name]}
    return _first_records(consumer, oldest, ends) + _first_records(consumer, newest, ends)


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
        for name, records in consumer.poll(timeout_ms=POLL_TO_END_MS, max_records=_RECORDS_MAX).items():
            sampled[name] += records
        done = {name for name in reading if len(sampled[name]) >= _RECORDS_MAX or consumer.position(name) >= ends[name]}
        if done:
            consumer.pause(*done)
            reading -= done
    consumer.unsubscribe()
    return [record for records in sampled.values() for record in records]


def reason_not_to_add_partitions(
    admin: Admin, topic: str, count: int, changes: Mapping[str, str | None] | None = None
) -> str | None:
    """Returns a refusal if growing to `count` partitions would move the keys of a compacted topic that has records.

    A topic whose settings the user may not see is refused too, because it may be compacted.

    :param changes: the settings that are changed at the same time
    :raises KafkaError: the topic does not exist
    """
    (described,) = admin.describe_topics([topic])
    if count <= len(described.partitions):
        return None
    compacted = is_compacted(changes) if changes and changes.get(_POLICY) is not None else compaction_of(admin, topic)
    if compacted is False:
        return None
    partitions = [name_of(partition) for partition in described.partitions]
    offsets = offsets_by_time(admin, partitions, (EARLIEST, LATEST), described.partitions)
    # A partition without a leader may have records.
    if all(name in offsets and offsets[name][EARLIEST] == offsets[name][LATEST] for name in partitions):
        return None
    if compacted is None:
        return (
            f"the topic {topic!r} has records, and without DescribeConfigs on it, you cannot see whether it is "
            "compacted. If it is, most keys would go to another partition, where new values and tombstones cannot "
            "replace the old records. Ask for that permission"
        )
    return (
        f"the compacted topic {topic!r} has records. With more partitions, most keys would go to another one, where "
        "new values and tombstones cannot replace the old records. Copy the records into a new topic instead"
    )
