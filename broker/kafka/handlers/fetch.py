"""Fetch (key 1): returns record batches as they are stored. Request and response have a codec of their own, for speed.

Versions 4 to 18. 5 adds the log start offset; 7 adds incremental sessions (KIP-227); 9 adds the leader epoch (KIP-320);
10 allows zstd (KIP-110); 11 adds the consumer's rack (KIP-392); 12 is flexible, and says where the consumer's log
diverges from the leader's; 13 names topics by id (KIP-516); 14 may return an error of tiered storage, which is not
supported here; 15 moves the replica id (KIP-903); 16 adds the addresses of new leaders (KIP-951); 17 and 18 add fields
for replicas (KIP-853, KIP-1166).

Replicas fetch over gRPC instead, so a request with a replica id is refused.

The list of aborted transactions is null under read_uncommitted: to some clients, an empty one means read_committed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from ....proto.errors import ErrorCode
from ....proto.identifiers import LeaderEpoch, Offset
from ....proto.kafka_types import NO_TAGS, WireWriter, tagged
from ...log.open_transactions import AbortedTransaction
from ...replication.partition_request import Fetch, FetchOutcome, PartitionFetch
from ..context import RequestContext
from ..route import Deferred, Parts
from .shared.fetch_request import FLEXIBLE, SESSIONS, TOPIC_IDS, FetchPartition, FetchRequest, read_request
from .shared.fetch_session import NO_SESSION, Answered, FetchContext
from .shared.leader_hints import LeaderHints

WAIT_MS_MAX: Final = 300_000
ANY_REPLICA: Final = 11
_HINTED: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})
_UNKNOWN_ID: Final = FetchOutcome(ErrorCode.UNKNOWN_TOPIC_ID)
_REFUSED: Final = FetchOutcome(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
_NOTHING_REFUSED: Final[Mapping[int, FetchOutcome]] = {}
_NONE: Final = -1


def handle(frame: bytearray, position: int, context: RequestContext) -> Parts | Deferred:
    """Responds at once, or waits until enough records have arrived or the request times out, and then reads again.

    :raises WireError: the bytes are not a fetch request.
    """
    version = context.api_version
    broker = context.broker
    request = read_request(frame, position, version)
    if request.replica_id >= 0:
        return write_response(
            context, request, ErrorCode.NONE, NO_SESSION, [(each, _REFUSED) for each in request.partitions]
        )
    session = broker.fetch_sessions.context(request, version, broker.clock.monotonic_ms(), context.client.principal)
    if session.error:
        return write_response(context, request, *session.response(()))
    rules = broker.authorizer.rules
    fetch, refused = _fetch_of(session.partitions, request, context)
    reader = broker.replica_manager.reader
    outcomes = reader.read(fetch)
    waiting = None if refused else reader.wait_for_records(fetch, outcomes)

    def written(outcomes: Sequence[FetchOutcome], refused: Mapping[int, FetchOutcome]) -> Parts:
        # Only the connection that has used up the quota is paused. Its client may have others.
        if (
            broker.quotas.are_set
            and any(outcome.records for outcome in outcomes)
            and not broker.quotas.take_fetch_turn(context.client.user, context.client_id, context.connection_id)
        ):
            outcomes = [outcome.without_records() for outcome in outcomes]
        return write_response(context, request, *session.response(_answered(session, outcomes, refused)))

    if waiting is None:
        return written(outcomes, refused)

    def result(_: object) -> Parts:
        now, refused = fetch, _NOTHING_REFUSED
        if broker.authorizer.rules is not rules:  # the client may have lost a right while it waited
            now, refused = _fetch_of(session.partitions, request, context)
        # Many fetches may have waited for the same records, and each response leaves less memory for the next one.
        now = replace(now, max_bytes=min(now.max_bytes, broker.unsent_responses.bytes_for_one))
        return written(reader.read(now), refused)

    return Deferred(waiting, result)


def _fetch_of(
    wanted: Sequence[FetchPartition], request: FetchRequest, context: RequestContext
) -> tuple[Fetch, Mapping[int, FetchOutcome]]:
    """What to read, and the outcomes of the other partitions by their positions in `wanted`."""
    broker = context.broker
    rights = context.partitions if broker.authorizer.enabled else None
    topic_names = broker.image().topic_names
    by_id = context.api_version >= TOPIC_IDS
    partitions: list[PartitionFetch] = []
    refused: dict[int, FetchOutcome] = {}
    for place, partition in enumerate(wanted):
        topic: str | None = partition.topic
        if by_id:
            topic = None if partition.topic_id is None else topic_names.get(partition.topic_id)
            if topic is None:
                refused[place] = _UNKNOWN_ID
                continue
        if rights is not None and not rights.may_read(topic or ""):
            refused[place] = _REFUSED
            continue
        partitions.append(
            PartitionFetch(
                topic or "",
                partition.topic_id,
                partition.partition,
                _epoch(partition.current_leader_epoch),
                Offset(partition.fetch_offset),
                max(0, partition.partition_max_bytes),
                _epoch(partition.last_fetched_epoch),
            )
        )
    config = broker.config
    max_bytes = max(0, min(request.max_bytes, config.fetch_bytes_max, broker.unsent_responses.bytes_for_one))
    first = 0
    if broker.quotas.are_set:
        first = broker.quotas.first_partition(context.client.user, context.client_id, len(partitions))
        allowed = broker.quotas.fetch_bytes_max(context.client.user, context.client_id)
        max_bytes = max_bytes if allowed is None else min(max_bytes, allowed)
    fetch = Fetch(
        partitions,
        max_wait_ms=max(0, min(request.max_wait_ms, WAIT_MS_MAX)),
        # A client whose minimum exceeds the limit would wait in vain. With no memory left, any record is enough.
        min_bytes=max(0, min(request.min_bytes, max(1, max_bytes))),
        max_bytes=max_bytes,
        read_committed=request.read_committed,
        from_any_replica=context.api_version >= ANY_REPLICA,
        rack=request.rack_id if config.rack_aware_fetch else "",
        listener=context.listener,
        first=first,
    )
    return fetch, refused or _NOTHING_REFUSED


def _epoch(number: int) -> LeaderEpoch | None:
    return None if number < 0 else LeaderEpoch(number)


def _answered(
    session: FetchContext, outcomes: Sequence[FetchOutcome], refused: Mapping[int, FetchOutcome]
) -> list[Answered]:
    """Pairs each partition of the session with its outcome."""
    if not refused:
        return list(zip(session.partitions, outcomes, strict=True))
    rest = iter(outcomes)
    return [
        (partition, refused[place] if place in refused else next(rest))
        for place, partition in enumerate(session.partitions)
    ]


# --- the response ----------------------------------------------------------------------------------------------


def write_response(
    context: RequestContext, request: FetchRequest, error: ErrorCode, session_id: int, answered: Sequence[Answered]
) -> Parts:
    """Encodes the response. Consecutive partitions of the same topic share one entry."""
    version = context.api_version
    image = context.broker.image()
    result = WireWriter(version >= FLEXIBLE)
    hints = LeaderHints(image, context.listener) if version >= 16 else None
    result.int32(0)  # throttle time
    if version >= SESSIONS:
        result.int16(error)
        result.int32(session_id)
    no_transactions = () if request.read_committed else None
    topics = _by_topic(answered)
    result.count(len(topics))
    for partitions in topics:
        first = partitions[0][0]
        name: str | None = first.topic
        if version >= TOPIC_IDS:
            result.uuid(first.topic_id)
            name = None if first.topic_id is None else image.topic_names.get(first.topic_id)
        else:
            result.string(first.topic)
        result.count(len(partitions))
        for partition, outcome in partitions:
            hint = b""
            if hints is not None and name is not None and outcome.error in _HINTED:
                hint = hints.current_leader_tag(1, name, partition.partition)
            _write_partition(
                result, version, partition.partition, outcome, outcome.aborted_transactions or no_transactions, hint
            )
        result.tags(NO_TAGS)
    result.tags(NO_TAGS if hints is None else hints.node_endpoints_tag(0))
    return result.parts()


def _by_topic(answered: Sequence[Answered]) -> list[list[Answered]]:
    topics: list[list[Answered]] = []
    last: FetchPartition | None = None
    for entry in answered:
        partition = entry[0]
        if last is None or (partition.topic, partition.topic_id) != (last.topic, last.topic_id):
            topics.append([])
        topics[-1].append(entry)
        last = partition
    return topics


def _write_partition(
    result: WireWriter,
    version: int,
    number: int,
    outcome: FetchOutcome,
    aborted_transactions: Sequence[AbortedTransaction] | None,
    hint: bytes,
) -> None:
    error = outcome.error
    if error is ErrorCode.KAFKA_STORAGE_ERROR and version <= 5:
        error = ErrorCode.NOT_LEADER_OR_FOLLOWER  # older clients do not know the new error; this one makes them retry
    result.int32(number)
    result.int16(error)
    result.int64(_NONE if outcome.high_watermark is None else outcome.high_watermark)
    result.int64(_NONE if outcome.last_stable_offset is None else outcome.last_stable_offset)
    if version >= 5:
        result.int64(_NONE if outcome.log_start_offset is None else outcome.log_start_offset)
    if aborted_transactions:
        result.count(len(aborted_transactions))
        for producer_id, first_offset in aborted_transactions:
            result.int64(producer_id)
            result.int64(first_offset)
            result.tags(NO_TAGS)
    else:
        result.count(_NONE if aborted_transactions is None else 0)
    if version >= ANY_REPLICA:
        result.int32(_NONE if outcome.preferred_read_replica is None else outcome.preferred_read_replica)
    result.records(outcome.records)
    if version >= FLEXIBLE:
        tags = []
        if outcome.diverging_epoch is not None:
            tags.append(tagged(0, _diverging_epoch(*outcome.diverging_epoch)))
        if hint:
            tags.append(hint)
        result.tags(tags)


def _diverging_epoch(epoch: int, end_offset: int) -> bytes:
    result = WireWriter(True)
    result.int32(epoch)
    result.int64(end_offset)
    result.tags(NO_TAGS)
    return result.getvalue()
