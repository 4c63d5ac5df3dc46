"""ShareFetch (key 78): takes a member's acknowledgements, and then delivers further records (KIP-932).

Versions 1 and 2. 2 can make the number of records strict (KIP-1206) and renew locks (KIP-1222). Version 0 was for Kafka
4.0's early access.

The request's batch size is ignored: it tunes how Kafka keeps track of records. A member keeps the records of a
partition that it removes from its session, as in Kafka, so that a new assignment does not repeat work that has begun.
"""

import struct
from collections.abc import Awaitable, Collection, Sequence
from datetime import timedelta
from functools import partial
from typing import Final

from ....node.process.eager_start import start_eagerly
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicIdPartition
from ...access.partitions import limit_wait
from ...shares.delivery import Acquisition, FetchLimits
from ..context import RequestContext
from ..typed.share_fetch import (
    ShareFetchRequest,
)
from .shared.share_requests import Errors, Refusal, ShareResponse, acknowledge, partition_of, refusal_of, resume_session
from .shared.share_sessions import FINAL_EPOCH, INITIAL_EPOCH, ShareSession

_BATCH_OPTIMIZED: Final = 0
_RECORD_LIMIT: Final = 1
_MS: Final = timedelta(milliseconds=1)
_RANGE: Final = struct.Struct(">qqhb")  # it ends with the number of its tagged fields


def handle(request: ShareFetchRequest, context: RequestContext) -> bytes | Awaitable[bytes]:
    """Responds when the acknowledgements are stored, and there are records or the wait has ended."""
    return start_eagerly(_serve(request, context))


async def _serve(request: ShareFetchRequest, context: RequestContext) -> bytes:
    session = refusal_of(request, context) or _invalid(request) or _session(request, context)
    if isinstance(session, Refusal):
        return _response(context, (), (), {}, refusal=session)
    errors = await acknowledge(request, session, context)
    acquisitions: Sequence[Acquisition] = ()
    if request.share_session_epoch != FINAL_EPOCH and request.max_records > 0:
        acquisitions = await _acquire(request, session, context)
    # The first response of a session names all its partitions, as in Kafka.
    named = session.partitions if request.share_session_epoch == INITIAL_EPOCH else ()
    return _response(context, named, acquisitions, errors, session.member.lock_duration_ms)


def _invalid(request: ShareFetchRequest) -> Refusal | None:
    message = None
    if request.share_acquire_mode not in (_BATCH_OPTIMIZED, _RECORD_LIMIT):
        message = "the acquire mode must be 0 (batch_optimized) or 1 (record_limit)"
    elif request.is_renew_ack and any((request.max_bytes, request.min_bytes, request.max_records, request.max_wait)):
        message = "a request that renews locks must have 0 for its wait, its bytes and its records"
    elif request.share_session_epoch == INITIAL_EPOCH and any(
        partition.acknowledgement_batches for topic in request.topics for partition in topic.partitions
    ):
        message = "a request that opens a share session must not have acknowledgements"
    return None if message is None else Refusal(ErrorCode.INVALID_REQUEST, message)


def _session(request: ShareFetchRequest, context: RequestContext) -> ShareSession | Refusal:
    if request.share_session_epoch == INITIAL_EPOCH:
        group_id = request.group_id or ""  # `refusal_of` has checked both ids
        key = (group_id, request.member_id or "")
        broker = context.broker
        # A new session ends the member's last one, which costs each of its records an attempt.
        if broker.share_manager.member(*key) and not broker.share_sessions.is_of(*key, context.client):
            return Refusal(ErrorCode.GROUP_AUTHORIZATION_FAILED, "another client has a session with this member id")
        member = context.shares.open(*key)
        if isinstance(member, ErrorCode):
            return Refusal(member)
        member.on_expired = partial(context.watch.let_locks_expire, group_id)
        session = context.broker.share_sessions.open(member, context.client, context.connection_id)
    elif isinstance(resumed := resume_session(request, context), ErrorCode):
        return Refusal(resumed)
    else:
        session = resumed
    added = [
        partition_of(topic.topic_id, partition.partition_index)
        for topic in request.topics
        for partition in topic.partitions
    ]
    forgotten = [
        partition_of(topic.topic_id, number) for topic in request.forgotten_topics_data for number in topic.partitions
    ]
    if (added or forgotten) and not session.change(added, forgotten, context.entries_max):
        session.member.close()
        return Refusal(ErrorCode.INVALID_REQUEST, "the share session has more partitions than the client may see")
    if (added or forgotten) and not context.broker.share_sessions.count(session):
        session.member.close(by_broker=True)
        return Refusal(ErrorCode.SHARE_SESSION_LIMIT_REACHED, "the user's share sessions have too many partitions")
    return session


async def _acquire(request: ShareFetchRequest, session: ShareSession, context: RequestContext) -> Sequence[Acquisition]:
    broker = context.broker
    throttle = context.throttle
    unsent = broker.unsent_responses
    user = context.client.owner
    wait_ms = limit_wait(request.max_wait // _MS)
    if unsent.must_wait(user):
        await unsent.wait_for_turn(user, wait_ms)
        if unsent.must_wait(user):
            return ()
        wait_ms = 0
    room_bytes = unsent.bytes_for_one(user)
    max_bytes = max(0, min(request.max_bytes, broker.config.fetch_bytes_max, room_bytes))
    if throttle is not None:
        max_bytes = throttle.limit_fetch(max_bytes)
    limits = FetchLimits(
        request.max_records if request.max_bytes > 0 else 0,  # as in Kafka; any other size brings at least one batch
        is_strict=request.share_acquire_mode == _RECORD_LIMIT,
        max_bytes=max_bytes,
        min_bytes=min(request.min_bytes, max_bytes),
        max_wait_ms=wait_ms,
    )
    acquisitions = await context.shares.acquire(session.member, tuple(session.partitions), limits)
    if (
        throttle is not None
        and any(acquisition.ranges for acquisition in acquisitions)
        and not throttle.take_turn(context.connection_id)
    ):
        session.member.give_back(acquisitions)
        return [acquisition for acquisition in acquisitions if acquisition.error]
    return acquisitions


def _response(
    context: RequestContext,
    named: Collection[TopicIdPartition],
    acquisitions: Sequence[Acquisition],
    errors: Errors,
    lock_ms: int = 0,
    refusal: Refusal | None = None,
) -> bytes:
    response = ShareResponse(context, refusal, lock_ms)
    acquired = {acquisition.partition: acquisition for acquisition in acquisitions}

    def write(partition: TopicIdPartition) -> None:
        _, error, batches, ranges = acquired.get(partition) or Acquisition(partition, ErrorCode.NONE)
        acknowledge_error = errors.get(partition, ErrorCode.NONE)
        response.error(error)
        response.error(acknowledge_error)
        response.current_leader(partition, error, acknowledge_error)
        response.out.records(batches)
        response.out.count(len(ranges))
        for first_offset, last_offset, delivery_count in ranges:
            response.out.raw(_RANGE.pack(first_offset, last_offset, delivery_count, 0))

    return response.finish(dict.fromkeys([*acquired, *errors, *named]), write)
