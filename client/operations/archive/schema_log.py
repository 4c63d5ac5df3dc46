"""The topic of a schema registry, which a restore must bring back with the same offsets.

Each of its records has its own offset in the key, and a registry ignores one that is elsewhere. Compaction leaves gaps,
which a restore fills with records that mean nothing to Klamm's registry, Confluent's and Karapace.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from ....proto.errors import KafkaConfigurationError, KafkaTimeoutError
from ....proto.identifiers import TopicPartition
from ...structs import ConsumerRecord, TopicInfo

if TYPE_CHECKING:
    from ....proto.records.codec import DecodedRecord
    from ...async_consumer import AsyncConsumer
    from .archive import Archive, ArchivedTopic

SCHEMAS_TOPIC: Final = "_schemas"
_FILLER_KEY: Final = b'{"keytype":"NOOP","magic":0}'
_POLL_MS: Final = 100
_EMPTY_POLLS_MAX: Final = 300


class Filler(NamedTuple):
    """A record that only occupies an offset. It is a tombstone, so compaction removes it."""

    offset: int
    timestamp: int
    key: bytes = _FILLER_KEY
    value: None = None
    headers: tuple[()] = ()


def is_bound_to_offset(key: bytes | None) -> bool:
    """True for the key of a registry's record that is void at any other offset."""
    return {"keytype", "seq"} <= _fields(key).keys()


def is_schema_log(archive: Archive, topic: ArchivedTopic) -> bool:
    """True for the topic of a registry, also if it has another name than the usual one."""
    if topic.partitions != 1:
        return False
    first = next(archive.partition_of(topic, 0).records(skip_damage=True), None)
    return first is not None and {"keytype", "magic"} <= _fields(first.key).keys()


def as_restored(records: Iterable[DecodedRecord], topic_id: str) -> Iterator[DecodedRecord | Filler]:
    """Yields something for each offset from 0 to that of the last record of the topic with this id.

    The record of a writer that has lost a race is left out. In another topic, a registry would take it for the sign of
    a copy at other offsets, and refuse to start.
    """
    next_offset = 0
    for record in records:
        yield from (Filler(offset, record.timestamp) for offset in range(next_offset, record.offset))
        yield Filler(record.offset, record.timestamp) if _has_lost(record, topic_id) else record
        next_offset = record.offset + 1


async def restored_until(archive: Archive, consumer: AsyncConsumer, topic: ArchivedTopic, there: TopicInfo) -> int:
    """Returns the end offset of a topic that has a part of the backup's records, or all of them and later ones.

    :raises KafkaConfigurationError: it has another history, so its ids may mean other schemas
    """
    partition = TopicPartition(topic.name, 0)
    end = (await consumer.end_offsets([partition]))[partition]
    records = list(archive.partition_of(topic, 0).records(skip_damage=True))
    saved = {each.offset: each for each in records if not _has_lost(each, topic.topic_id)}
    last = records[-1].offset
    found = await _read(consumer, partition, end)
    common = [each for each in found if each.offset <= last and not _has_lost(each, topic.topic_id)]
    if str(there.topic_id) == topic.topic_id and end > last:  # the very topic, which damage to the backup must not hide
        is_same = all(_meaning(each) == _meaning(saved.get(each.offset, each)) for each in common)
    else:
        is_same = all(_meaning(each) == _meaning(saved.get(each.offset)) for each in common)
        is_same &= any(map(_meaning, common)) or not any(_meaning(saved[at]) for at in saved if at < end)
    if not is_same:
        raise KafkaConfigurationError(
            f"the schema registry of this cluster has other schemas or settings (topic {topic.name}), so the ids in "
            "the backup's records may mean something else here. Restore into a cluster with a new registry, or use "
            "--without-schemas"
        )
    return end


async def _read(consumer: AsyncConsumer, partition: TopicPartition, end: int) -> list[ConsumerRecord]:
    consumer.assign([partition])
    consumer.seek(partition, (await consumer.beginning_offsets([partition]))[partition])
    records: list[ConsumerRecord] = []
    empty_polls = 0
    while await consumer.position(partition) < end:
        polled = (await consumer.poll(_POLL_MS)).get(partition, [])
        records += polled
        empty_polls = 0 if polled else empty_polls + 1
        if empty_polls > _EMPTY_POLLS_MAX:
            raise KafkaTimeoutError(f"{partition} cannot be read; try again when it has a leader")
    return records


def _has_lost(record: ConsumerRecord | DecodedRecord, topic_id: str) -> bool:
    fields = _fields(record.key) if record.value else {}
    return fields.get("topic") == topic_id.replace("-", "") and fields.get("seq") != record.offset


def _meaning(record: ConsumerRecord | DecodedRecord | None) -> tuple[bytes | None, bytes | None] | None:
    return None if record is None or record.key == _FILLER_KEY else (record.key, record.value)


def _fields(key: bytes | None) -> dict[str, Any]:
    try:
        fields = json.loads(key or b"")
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}
