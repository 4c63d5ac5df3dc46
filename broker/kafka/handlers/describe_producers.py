"""DescribeProducers (key 61), version 0: the idempotent producers that are active on a partition (KIP-664).

A partition may know a hundred thousand producers, so the response is written producer by producer. A partition that is
named twice is answered once.
"""

import struct
from typing import Final

from ....cluster.topic_names import topic_name_error
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicPartition
from ....proto.kafka_types import NO_TAGS, WireWriter
from ...log.producers.producer_state import ProducerEntry
from ..context import RequestContext
from ..typed.describe_producers import (
    DescribeProducersRequest,
)
from .shared.fields import number

# producer id, producer epoch, last sequence, last timestamp, coordinator epoch, start of the transaction, no tags
_PRODUCER: Final = struct.Struct(">qiiqiqB")


async def handle(request: DescribeProducersRequest, context: RequestContext) -> bytes:
    """Answers each partition separately. Any replica can answer, not only the leader."""
    wanted: dict[str, dict[int, None]] = {}
    for topic in request.topics:
        wanted.setdefault(topic.name, {}).update(dict.fromkeys(topic.partition_indexes))
    result = WireWriter(flexible=True)
    time_slice = TimeSlice()
    result.int32(0)  # throttle time
    result.count(len(wanted))
    for name, partitions in wanted.items():
        result.string(name)
        result.count(len(partitions))
        for partition in partitions:
            await _write_partition(result, context, TopicPartition(name, partition), time_slice)
        result.tags(NO_TAGS)
    result.tags(NO_TAGS)
    return result.getvalue()


async def _write_partition(
    result: WireWriter, context: RequestContext, topic_partition: TopicPartition, time_slice: TimeSlice
) -> None:
    error, message = ErrorCode.NONE, topic_name_error(topic_partition.topic)
    producers: list[tuple[int, ProducerEntry]] = []
    if message is not None:
        error = ErrorCode.INVALID_TOPIC_EXCEPTION
    else:
        active = context.partitions.active_producers(topic_partition)
        if isinstance(active, ErrorCode):
            error = active
        else:
            producers = active
    result.int32(topic_partition.partition)
    result.int16(error)
    result.nullable_string(message)
    result.count(len(producers))
    await time_slice.pause()
    for producer_id, entry in producers:
        result.pack(
            _PRODUCER,
            producer_id,
            entry.epoch,
            entry.batches[-1].last_sequence if entry.batches else -1,
            entry.last_timestamp_ms,
            entry.coordinator_epoch,
            number(entry.transaction_start),
            0,
        )
        await time_slice.pause()
    result.tags(NO_TAGS)
