"""ListOffsets (key 2), versions 1 to 11: finds offsets by timestamp.

    1    one offset for each partition, with its timestamp (KIP-79)
    2    isolation level
    4    leader epochs (KIP-320)
    5    OFFSET_NOT_AVAILABLE until a new leader knows the high watermark (KIP-207); before, LEADER_NOT_AVAILABLE
    6    flexible
    7    timestamp -3: the record with the largest timestamp (KIP-734)
    8    timestamp -4: the earliest offset on the local disk (KIP-405), which here is the log start offset
    9    timestamp -5: the last offset in tiered storage (KIP-1005), of which there is none
    10   time-out, for tiered storage; not needed here
    11   timestamp -6: the first offset not yet in tiered storage (KIP-1023), of which there is none

Version 0, with several offsets for each partition, is not supported, as in Apache Kafka 4.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from ....cluster.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, TopicPartition
from ...replication.partition_request import (
    EARLIEST_LOCAL_TIMESTAMP,
    EARLIEST_PENDING_UPLOAD_TIMESTAMP,
    EARLIEST_TIMESTAMP,
    LATEST_TIERED_TIMESTAMP,
    LATEST_TIMESTAMP,
    MAX_TIMESTAMP,
    ListOffsetOutcome,
)
from ..context import RequestContext
from ..messages import NO_THROTTLE, get, make
from .shared.fields import leader_epoch, number

_CONSUMER: Final = -1
_DEBUGGING_CONSUMER: Final = -2
_READ_COMMITTED: Final = 1
_SINCE_VERSION: Final = {
    LATEST_TIMESTAMP: 1,
    EARLIEST_TIMESTAMP: 1,
    MAX_TIMESTAMP: 7,
    EARLIEST_LOCAL_TIMESTAMP: 8,
    LATEST_TIERED_TIMESTAMP: 9,
    EARLIEST_PENDING_UPLOAD_TIMESTAMP: 11,
}


async def handle(request: Any, context: RequestContext) -> Any:
    """Answers each partition separately. A partition that is named twice is refused."""
    schema, time_slice = context.schema, TimeSlice()
    times_named = Counter(
        (topic.name, partition.partition_index) for topic in request.topics for partition in topic.partitions
    )
    topics = []
    for topic in request.topics:
        partitions = []
        for partition in topic.partitions:
            times = times_named[topic.name, partition.partition_index]
            partitions.append(await _response(context, request, topic.name, partition, times))
            await time_slice.pause()
        topics.append(schema.ListOffsetsTopicResponse(name=topic.name, partitions=tuple(partitions)))
    return make(schema.ListOffsetsResponse, throttle_time=NO_THROTTLE, topics=tuple(topics))


async def _response(context: RequestContext, request: Any, topic: str, partition: Any, times_named: int) -> Any:
    timestamp = partition.timestamp
    if times_named > 1:
        outcome = ListOffsetOutcome(ErrorCode.INVALID_REQUEST)
    elif timestamp < 0 and context.api_version < _SINCE_VERSION.get(timestamp, context.api_version + 1):
        outcome = ListOffsetOutcome(ErrorCode.UNSUPPORTED_VERSION)
    else:
        outcome = await context.partitions.list_offset(
            TopicPartition(topic, partition.partition_index),
            timestamp,
            leader_epoch(get(partition, "current_leader_epoch", NONE_ID)),
            get(request, "isolation_level", 0) == _READ_COMMITTED,
            committed_only=request.replica_id == _CONSUMER,
            leader_only=request.replica_id != _DEBUGGING_CONSUMER,
        )
    error = outcome.error
    if error is ErrorCode.OFFSET_NOT_AVAILABLE and context.api_version < 5:
        error = ErrorCode.LEADER_NOT_AVAILABLE
    found = error is ErrorCode.NONE
    return make(
        context.schema.ListOffsetsPartitionResponse,
        partition_index=partition.partition_index,
        error_code=error,
        timestamp=number(outcome.timestamp) if found else NONE_ID,
        offset=number(outcome.offset) if found else NONE_ID,
        leader_epoch=number(outcome.leader_epoch) if found and outcome.offset is not None else NONE_ID,
    )
