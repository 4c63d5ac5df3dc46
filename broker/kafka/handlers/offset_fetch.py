"""OffsetFetch (key 9), versions 0 to 10: the offsets that groups have committed.

    2    null topics stand for all committed offsets; one error for the whole group instead of one for each partition
    3    throttle time
    5    leader epochs (KIP-320)
    6    flexible
    7    require_stable: wait until pending offsets are committed (KIP-447)
    8    many groups in one request (KIP-709)
    9    member id and epoch are checked (KIP-848)
    10   topics by id (KIP-848)

Version 0 is served like version 1; Kafka read its offsets from ZooKeeper. A partition without a committed offset gets
-1 and no error, even if its topic does not exist. An offset that was committed for a deleted topic of the same name
does not count (KAFKA-19154; here in all versions).

A group that is named twice is answered once. If the two entries differ, which no Kafka client sends, the answer is
INVALID_REQUEST. The response is written topic by topic, because it may contain all offsets of all groups.

librdkafka does not repeat this request after NOT_COORDINATOR (its issue 5586), but it does after a lost connection.
So a broker that is not the coordinator closes the connection, where other clients get an error.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, islice
from typing import Any, Final, NamedTuple

from ....cluster.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, TopicId
from ....proto.kafka_types import NO_TAGS, ReconnectError, WireWriter
from ...groups.ask_each import ask_each
from ...groups.group_request import CommittedOffset, OffsetFetchRequest, OffsetFetchResult
from ..client_library import ClientLibrary
from ..context import RequestContext
from ..messages import encoded, get, make
from .shared.fields import number

GROUPS_MAX: Final = 10_000
_GROUP_ERROR_VERSION: Final = 2
_THROTTLE_VERSION: Final = 3
_FLEXIBLE: Final = 6
_BATCHED_VERSION: Final = 8
_TOPIC_ID_VERSION: Final = 10

_MOVED: Final = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE)
_INVALID: Final = OffsetFetchResult(ErrorCode.INVALID_REQUEST)


class _Fetched(NamedTuple):
    """The answer for a group, and the names of its topics at the time of the request."""

    response: OffsetFetchResult
    names: Sequence[str | None] = ()


async def handle(request: Any, context: RequestContext) -> bytes:
    """Answers each group separately.

    :raises ReconnectError: librdkafka has asked the wrong broker
    """
    version = context.api_version
    time_slice = TimeSlice()
    require_stable = get(request, "require_stable", False)
    written = WireWriter(version >= _FLEXIBLE)
    if version >= _THROTTLE_VERSION:
        written.int32(0)
    if version < _BATCHED_VERSION:
        fetched = await _fetch(request, require_stable, context)
        if version < _GROUP_ERROR_VERSION:
            fetched = _with_errors_of_partitions(request, fetched)
        await _write(written, request, fetched, context, time_slice)
        return written.getvalue()
    groups = _by_id(request.groups)
    if len(groups) > GROUPS_MAX:
        results = [_Fetched(_INVALID)] * len(groups)
    else:
        results = await ask_each(groups, lambda group_id: _fetch(groups[group_id], require_stable, context))
    written.count(len(groups))
    for (group_id, group), fetched in zip(groups.items(), results, strict=True):
        written.string(group_id)
        await _write(written, group, fetched, context, time_slice)
    written.tags(NO_TAGS)
    return written.getvalue()


def _by_id(groups: Iterable[Any]) -> dict[str, Any]:
    """Returns each group once; None for a group with two different entries."""
    by_id: dict[str, Any] = {}
    for group in groups:
        if by_id.setdefault(group.group_id, group) != group:
            by_id[group.group_id] = None
    return by_id


async def _fetch(asked: Any, require_stable: bool, context: RequestContext) -> _Fetched:
    """Fetches the offsets of one group. `asked` is a group, or a request for a single one."""
    if asked is None:
        return _Fetched(_INVALID)
    names = _names(asked, context)
    partitions = None
    if asked.topics is not None:
        partitions = tuple(
            (name, index)
            for topic, name in zip(asked.topics, names, strict=True)
            if name is not None
            for index in topic.partition_indexes
        )
    result = await context.groups.fetch_offsets(
        OffsetFetchRequest(
            group_id=asked.group_id,
            partitions=partitions,
            require_stable=require_stable,
            member_id=get(asked, "member_id", None),
            member_epoch=get(asked, "member_epoch", NONE_ID),
        )
    )
    # client case: offset-fetch-reconnect
    if result.error in _MOVED and context.library is ClientLibrary.LIBRDKAFKA:
        raise ReconnectError(f"librdkafka must ask another coordinator for offsets: {result.error.name}")
    return _Fetched(result, names)


def _names(asked: Any, context: RequestContext) -> list[str | None]:
    """Returns the names of the requested topics; None for an unknown topic id."""
    topics = asked.topics or ()
    if context.api_version < _TOPIC_ID_VERSION:
        return [str(topic.name) for topic in topics]
    known = context.broker.image().topic_names
    return [None if topic.topic_id is None else known.get(topic.topic_id) for topic in topics]


def _with_errors_of_partitions(request: Any, fetched: _Fetched) -> _Fetched:
    """Repeats the group's error for each partition.

    Clients of versions 0 and 1 look for errors only at each partition.
    """
    error = fetched.response.error
    if error is ErrorCode.NONE:
        return fetched
    offsets = tuple(
        CommittedOffset(topic.name, index, None, error=error)
        for topic in request.topics
        for index in topic.partition_indexes
    )
    return fetched._replace(response=OffsetFetchResult(ErrorCode.NONE, offsets))


# --- the response -----------------------------------------------------------------------------------------------


async def _write(
    written: WireWriter, asked: Any, fetched: _Fetched, context: RequestContext, time_slice: TimeSlice
) -> None:
    """Writes topics and error: the whole response for one group, or the part after each group id if there are many."""
    topics = []
    for topic in _topics(asked, fetched, context):
        topics.append(encoded(topic))
        await time_slice.pause()
    written.count(len(topics))
    written.raw(b"".join(topics))
    if context.api_version >= _GROUP_ERROR_VERSION:
        written.int16(fetched.response.error)
    written.tags(NO_TAGS)


def _topics(asked: Any, fetched: _Fetched, context: RequestContext) -> Iterator[Any]:
    """Yields the topics in the order of the request; none if the whole group has an error."""
    result, names = fetched
    if result.error is not ErrorCode.NONE:
        return
    if asked.topics is None:
        for key, of_topic in groupby(result.offsets, key=lambda offset: (offset.topic, offset.topic_id)):
            yield _topic(*key, of_topic, context)
        return
    results = iter(result.offsets)
    for topic, name in zip(asked.topics, names, strict=True):
        topic_id = get(topic, "topic_id", None)
        indexes = topic.partition_indexes
        if name is None:
            offsets = [CommittedOffset("", index, None, error=ErrorCode.UNKNOWN_TOPIC_ID) for index in indexes]
        else:
            offsets = [_of_topic(committed, topic_id) for committed in islice(results, len(indexes))]
        yield _topic(name, topic_id, offsets, context)


def _of_topic(committed: CommittedOffset, topic_id: TopicId | None) -> CommittedOffset:
    """Returns the offset, or none if it was committed for another topic of the same name."""
    if topic_id is None or committed.topic_id in (None, topic_id):
        return committed
    return CommittedOffset(committed.topic, committed.partition, None)


def _topic(
    name: str | None, topic_id: TopicId | None, offsets: Iterable[CommittedOffset], context: RequestContext
) -> Any:
    partition_kind = _kind(context, "Partition")
    partitions = [
        make(
            partition_kind,
            partition_index=committed.partition,
            committed_offset=number(committed.offset),
            committed_leader_epoch=number(committed.leader_epoch),
            metadata=committed.metadata,
            error_code=committed.error,
        )
        for committed in offsets
    ]
    return make(_kind(context, "Topic"), name=name, topic_id=topic_id, partitions=tuple(partitions))


def _kind(context: RequestContext, part: str) -> Any:
    """Returns kio's class for a part of the response. Its name is plural in versions that answer for many groups."""
    plural = "s" if context.api_version >= _BATCHED_VERSION else ""
    return getattr(context.schema, f"OffsetFetchResponse{part}{plural}")
