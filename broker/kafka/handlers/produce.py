"""Produce (key 0): appends record batches to partitions. Request and response have a codec of their own, for speed.

Versions 3 to 13. 3 is the first with record batches (magic 2); 4 may return KAFKA_STORAGE_ERROR; 5 adds the log start
offset; 7 allows zstd (KIP-110); 8 adds error messages (KIP-467); 9 is flexible; 10 names the new leader together with
NOT_LEADER_OR_FOLLOWER (KIP-951); 13 names topics by id (KIP-516).

Versions 11 and 12 change what happens to a batch whose partition has not been added to its transaction (KIP-890). Up to
version 10 it gets INVALID_TXN_STATE, which is fatal for most producers. In version 11 it gets TRANSACTION_ABORTABLE.
From version 12 on, the broker adds the partition itself.

Batches of formats 0 and 1 are refused with UNSUPPORTED_FOR_MESSAGE_FORMAT, where Apache Kafka returns INVALID_RECORD.
"""

import struct
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

from ....proto.errors import ErrorCode
from ....proto.identifiers import MAX_TOPIC_NAME_LENGTH
from ....proto.kafka_types import NO_TAGS, ClientLimit, WireError, WireReader, WireWriter, uvarint
from ....proto.records.batch import (
    COMPRESSION_MASK,
    COMPRESSION_NAMES,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    MAGIC_V2,
)
from ...access.partitions import transaction_error
from ...replication.partition_request import PartitionProduce, ProduceOutcome
from ...replication.transactions.verification import ProducerTransaction
from ..context import RequestContext
from ..route import Deferred, Parts
from .shared.leader_hints import LeaderHints

FLEXIBLE: Final = 9
KNOWS_ABORTABLE: Final = 11
ADDS_PARTITIONS: Final = 12
TOPIC_IDS: Final = 13
ADMIN_CLIENT_ID: Final = "__admin_client"
"""The client id under which Kafka's tools write to internal topics."""
_ZERO_ID: Final = bytes(16)
_ZSTD: Final = COMPRESSION_NAMES.index("zstd")
_MAGIC_OFFSET: Final = 16
_ONE_APPENDED: Final = struct.Struct(">BihqqqBBBBiB")
_ACKS_AND_TIMEOUT: Final = struct.Struct(">hi")
_BATCH_BEGIN: Final = struct.Struct(">qiibIh")
_PARTITION: Final = struct.Struct(">ihqq")
_UNKNOWN_NAME: Final = ProduceOutcome(
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION.message
)
_UNKNOWN_ID: Final = ProduceOutcome(ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_ID.message)


class Partition(NamedTuple):
    """One partition of a request. Its records are the request's bytes from `start` to `end`; both are -1 for null."""

    number: int
    start: int
    end: int


class Topic(NamedTuple):
    name: str
    topic_id: UUID | None  # None if the request names topics by name, and for the zero id
    partitions: list[Partition]


class Request(NamedTuple):
    transactional_id: str | None
    acks: int
    timeout_ms: int
    topics: list[Topic]


def read_request(frame: bytearray, position: int, version: int, client_limit: ClientLimit | None = None) -> Request:
    """Decodes a request.

    :raises WireError: the bytes are not a produce request.
    """
    flexible = version >= FLEXIBLE
    cursor = WireReader(frame, position, flexible, client_limit=client_limit)
    transactional_id = cursor.nullable_string()
    acks, timeout_ms = cursor.unpack(_ACKS_AND_TIMEOUT)
    topics: list[Topic] = []
    for _ in range(cursor.count()):
        topic_id = cursor.uuid() if version >= TOPIC_IDS else None
        name = "" if version >= TOPIC_IDS else cursor.string()
        partitions: list[Partition] = []
        for _ in range(cursor.count()):
            index = cursor.int32()
            start, end = cursor.extent()
            partitions.append(Partition(index, start, end))
            if flexible:
                cursor.skip_tags()
        if flexible:
            cursor.skip_tags()
        topics.append(Topic(name, topic_id, partitions))
    return Request(transactional_id, acks, timeout_ms, topics)


def handle(frame: bytearray, position: int, context: RequestContext) -> Parts | Deferred | None:
    """Appends the batches at once, in the order of the requests. The response may have to wait for the replicas.

    :raises WireError: the bytes are not a produce request, or a request without a response (acks=0) has failed. Closing
        the connection is then the only way to tell the client.
    """
    return handle_request(frame, read_request(frame, position, context.api_version, context.entries_max), context)


def handle_request(frame: bytearray, request: Request, context: RequestContext) -> Parts | Deferred | None:
    """Does the work of `handle` for a request that is decoded already."""
    version = context.api_version
    topic_names = context.broker.image().topic_names if version >= TOPIC_IDS else {}
    view = memoryview(frame)
    transaction = None if request.transactional_id is None else _transaction_of(request.transactional_id, version)
    partitions = context.partitions
    is_tool = context.client_id == ADMIN_CLIENT_ID
    batches: list[PartitionProduce | ProduceOutcome] = []
    names: list[str] = []
    for topic in request.topics:
        name: str = topic.name
        unknown: ProduceOutcome | None = None
        if version >= TOPIC_IDS:
            if topic.topic_id is None:
                unknown = _UNKNOWN_ID
            else:
                # If the id is unknown, the batch is still passed on. The appender must remember its refusal, so that
                # later batches do not overtake it (see `client_workarounds.py`).
                name = topic_names.get(topic.topic_id) or _name_of_replicas(topic, context)
        names.append(name)
        if len(name) > MAX_TOPIC_NAME_LENGTH:
            unknown = _UNKNOWN_NAME  # no topic can have this name, so the refusal need not be remembered
        for index, start, end in topic.partitions:
            if unknown is not None:
                batches.append(unknown)
            elif (malformed := _validate_batch(frame, start, end, version, transaction)) is not None:
                batches.append(
                    partitions.produce_error(name, transaction, is_tool) or malformed
                )  # an authorization error takes precedence
            else:
                batches.append(PartitionProduce(name, topic.topic_id, index, None, view[start:end]))
    outcomes, admitted = partitions.append(batches, request.acks, request.timeout_ms, transaction, is_tool)
    if isinstance(outcomes, list):
        return _response(context, request, names, outcomes)
    return Deferred(outcomes, partial(_response, context, request, names), partitions.holds(admitted, transaction))


def _transaction_of(transactional_id: str, version: int) -> ProducerTransaction:
    return ProducerTransaction(transactional_id, version >= ADDS_PARTITIONS, version >= KNOWS_ABORTABLE)


def name_of(topic: Topic, context: RequestContext) -> str:
    """Returns the name of a topic that a request gives by name or by id; "" if this broker does not know the id."""
    if topic.topic_id is None:
        return topic.name
    return context.broker.image().topic_names.get(topic.topic_id) or _name_of_replicas(topic, context)


def _name_of_replicas(topic: Topic, context: RequestContext) -> str:
    """Returns the topic's name according to this broker's replicas, or "" if it has none.

    A broker may lead a partition before its metadata image has the topic.
    """
    partitions = context.broker.replica_manager.partitions
    if topic.topic_id is not None:
        for partition in topic.partitions:
            name = partitions.topic_name_of(topic.topic_id, partition.number)
            if name is not None:
                return name
    return ""


def _validate_batch(
    frame: bytearray, start: int, end: int, version: int, transaction: ProducerTransaction | None
) -> ProduceOutcome | None:
    """Runs the checks that do not depend on the partition. Returns the refusal, or None for a well-formed batch."""
    if end - start < HEADER_SIZE:
        if end - start > _MAGIC_OFFSET and frame[start + _MAGIC_OFFSET] < MAGIC_V2:
            return _old_format(frame[start + _MAGIC_OFFSET])
        return _refused(ErrorCode.INVALID_RECORD, "there must be one complete record batch per partition")
    base_offset, length, _, magic, _, attributes = _BATCH_BEGIN.unpack_from(frame, start)
    if magic != MAGIC_V2:
        if 0 <= magic < MAGIC_V2:
            return _old_format(magic)
        return _refused(ErrorCode.INVALID_RECORD, f"record batch with magic {magic}; only 2 is taken")
    if LENGTH_OVERHEAD + length != end - start:
        return _refused(
            ErrorCode.INVALID_RECORD,
            f"there must be exactly one record batch per partition; it says {LENGTH_OVERHEAD + length} bytes of the "
            f"{end - start} that were sent",
        )
    if version < 7 and attributes & COMPRESSION_MASK == _ZSTD:
        refusal = _refused(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, "zstd needs version 7 of Produce")
    elif base_offset:
        refusal = _refused(ErrorCode.INVALID_RECORD, f"the base offset of a produced batch is 0, not {base_offset}")
    else:
        return None
    # An authorization error takes precedence.
    return transaction_error(memoryview(frame)[start:end], transaction) or refusal


def _refused(error: ErrorCode, message: str) -> ProduceOutcome:
    return ProduceOutcome(error, message)


def _old_format(magic: int) -> ProduceOutcome:
    return _refused(ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, f"records of format v{magic}; only v2 (magic 2) is taken")


# --- the response ----------------------------------------------------------------------------------------------


def _response(
    context: RequestContext, request: Request, names: Sequence[str], outcomes: Sequence[ProduceOutcome]
) -> Parts | None:
    for outcome in outcomes:
        if outcome.error:
            _watch_errors(context, request, names, outcomes)
            break
    if request.acks == 0:
        _raise_first_error(request, names, outcomes)
        return None
    return write_response(context, request, names, outcomes)


def _watch_errors(
    context: RequestContext, request: Request, names: Sequence[str], outcomes: Sequence[ProduceOutcome]
) -> None:
    watch = context.watch
    rest = iter(outcomes)
    for topic, name in zip(request.topics, names, strict=True):
        for _ in topic.partitions:
            watch.produced(name, next(rest))


def _raise_first_error(request: Request, names: Sequence[str], outcomes: Sequence[ProduceOutcome]) -> None:
    rest = iter(outcomes)
    for topic, name in zip(request.topics, names, strict=True):
        for partition in topic.partitions:
            error = next(rest).error
            if error:
                raise WireError(f"produce with acks=0 to {name}-{partition.number} failed: {error.name}")


def write_response(
    context: RequestContext, request: Request, names: Sequence[str], outcomes: Sequence[ProduceOutcome]
) -> Parts:
    version = context.api_version
    flexible = version >= FLEXIBLE
    if flexible and len(outcomes) == 1 and len(names) == 1 and not outcomes[0].error:
        topic = request.topics[0]
        return (_response_of_one_batch(topic.name, topic.topic_id, topic.partitions[0].number, version, outcomes[0]),)
    result = WireWriter(flexible)
    hints: LeaderHints | None = None
    rest = iter(outcomes)
    result.count(len(request.topics))
    for topic, name in zip(request.topics, names, strict=True):
        if version >= TOPIC_IDS:
            result.uuid(topic.topic_id)
        else:
            result.string(name)
        result.count(len(topic.partitions))
        for partition in topic.partitions:
            outcome = next(rest)
            _write_partition(result, version, partition.number, outcome)
            if not flexible:
                continue
            hint = b""
            if version >= 10 and outcome.error is ErrorCode.NOT_LEADER_OR_FOLLOWER:
                hints = hints or LeaderHints(context.broker.image(), context.listener)
                hint = hints.current_leader_tag(0, name, partition.number)
            result.tags((hint,) if hint else NO_TAGS)
        result.tags(NO_TAGS)
    result.int32(0)  # throttle time
    result.tags(NO_TAGS if hints is None else hints.node_endpoints_tag(0))
    return (result.getvalue(),)


def _response_of_one_batch(
    name: str, topic_id: UUID | None, number: int, version: int, outcome: ProduceOutcome
) -> bytes:
    """Encodes a response like `write_response`, for one partition without an error, in flexible versions."""
    append_time = outcome.log_append_time_ms
    appended = _ONE_APPENDED.pack(
        2,  # one partition
        number,
        0,  # no error
        -1 if outcome.base_offset is None else outcome.base_offset,
        -1 if append_time is None else append_time,
        -1 if outcome.log_start_offset is None else outcome.log_start_offset,
        1,  # no record errors
        0,  # no error message
        0,  # no tagged fields of the partition
        0,  # no tagged fields of the topic
        0,  # throttle time
        0,  # no tagged fields
    )
    if version >= TOPIC_IDS:
        return b"\2" + (_ZERO_ID if topic_id is None else topic_id.bytes) + appended
    text = name.encode()
    return b"\2" + uvarint(len(text) + 1) + text + appended


def _write_partition(result: WireWriter, version: int, index: int, outcome: ProduceOutcome) -> None:
    error = outcome.error
    if error is ErrorCode.KAFKA_STORAGE_ERROR and version <= 3:
        error = ErrorCode.NOT_LEADER_OR_FOLLOWER  # older clients do not know the new error; this one makes them retry
    result.pack(
        _PARTITION,
        index,
        error,
        -1 if outcome.base_offset is None else outcome.base_offset,
        -1 if outcome.log_append_time_ms is None else outcome.log_append_time_ms,
    )
    if version >= 5:
        result.int64(-1 if outcome.log_start_offset is None else outcome.log_start_offset)
    if version >= 8:
        result.count(len(outcome.record_errors))
        for batch_index, reason in outcome.record_errors:
            result.int32(batch_index)
            result.nullable_string(reason)
            result.tags(())
        result.nullable_string(outcome.message if error else None)
