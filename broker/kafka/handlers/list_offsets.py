"""ListOffsets (key 2), versions 0 to 11: finds offsets by timestamp.

    1    one offset for each partition, with its timestamp (KIP-79)
    2    isolation level
    4    leader epochs (KIP-320)
    5    OFFSET_NOT_AVAILABLE until a new leader knows the high watermark (KIP-207); before, LEADER_NOT_AVAILABLE
    6    flexible
    7    timestamp -3: the record with the largest timestamp (KIP-734)
    8    timestamp -4: the earliest offset on the local disk (KIP-405)
    9    timestamp -5: the last offset in tiered storage (KIP-1005)
    10   time-out, for tiered storage; a look-up here waits at most 5 s for each download
    11   timestamp -6: the first offset not yet in tiered storage (KIP-1023)

Version 0 asks for several offsets from which to read, the highest first. Kafka gave the beginnings of its segments.
Here they are the offset that version 1 finds, or the end if no record is that new, and then the log start offset.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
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
    LATEST_TIMESTAMP: 0,
    EARLIEST_TIMESTAMP: 0,
    MAX_TIMESTAMP: 7,
    EARLIEST_LOCAL_TIMESTAMP: 8,
    LATEST_TIERED_TIMESTAMP: 9,
    EARLIEST_PENDING_UPLOAD_TIMESTAMP: 11,
}


async def handle(request: Any, context: RequestContext) -> Any:
    """Answers each partition separately. A partition that is named twice is refused."""
    schema = context.schema
    time_slice = TimeSlice()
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
    find = partial(_find, context, request, topic, partition)
    offsets: tuple[int, ...] = ()
    if times_named > 1:
        outcome = ListOffsetOutcome(ErrorCode.INVALID_REQUEST)
    elif timestamp < 0 and context.api_version < _SINCE_VERSION.get(timestamp, context.api_version + 1):
        outcome = ListOffsetOutcome(ErrorCode.UNSUPPORTED_VERSION)
    elif context.api_version == 0:
        outcome, offsets = await _old_style_offsets(find, timestamp, partition.max_num_offsets)
    else:
        outcome = await find(timestamp)
    error = outcome.error
    if error is ErrorCode.OFFSET_NOT_AVAILABLE and context.api_version < 5:
        error = ErrorCode.LEADER_NOT_AVAILABLE
    has_offset = error is ErrorCode.NONE
    return make(
        context.schema.ListOffsetsPartitionResponse,
        partition_index=partition.partition_index,
        error_code=error,
        old_style_offsets=offsets,
        timestamp=number(outcome.timestamp) if has_offset else NONE_ID,
        offset=number(outcome.offset) if has_offset else NONE_ID,
        leader_epoch=number(outcome.leader_epoch) if has_offset and outcome.offset is not None else NONE_ID,
    )


async def _find(context: RequestContext, request: Any, topic: str, partition: Any, timestamp: int) -> ListOffsetOutcome:
    return await context.partitions.list_offset(
        TopicPartition(topic, partition.partition_index),
        timestamp,
        leader_epoch(get(partition, "current_leader_epoch", NONE_ID)),
        get(request, "isolation_level", 0) == _READ_COMMITTED,
        committed_only=request.replica_id == _CONSUMER,
        leader_only=request.replica_id != _DEBUGGING_CONSUMER,
    )


async def _old_style_offsets(
    find: Callable[[int], Awaitable[ListOffsetOutcome]], timestamp: int, count_max: int
) -> tuple[ListOffsetOutcome, tuple[int, ...]]:
    """Returns an outcome with the error, and up to `count_max` offsets, for version 0."""
    # The end comes first, so that a record that arrives during the search is not skipped.
    outcome = await find(min(timestamp, LATEST_TIMESTAMP))
    if timestamp >= 0 and not outcome.error:
        by_time = await find(timestamp)
        outcome = by_time if by_time.error or by_time.offset is not None else outcome
    if outcome.error or outcome.offset is None or count_max < 1:
        return outcome, ()
    start = (await find(EARLIEST_TIMESTAMP)).offset if count_max > 1 else None
    return outcome, (outcome.offset,) if start is None or start >= outcome.offset else (outcome.offset, start)
