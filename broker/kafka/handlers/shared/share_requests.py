"""What ShareFetch and ShareAcknowledge have in common: the session, the acknowledgements, the frame of the response."""

import struct
from collections.abc import Callable, Collection, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from .....proto.errors import ErrorCode
from .....proto.identifiers import NONE_ID, TopicId, TopicIdPartition
from .....proto.kafka_types import WireWriter
from ....shares.delivery import Acknowledgement, AcknowledgeType
from ...context import RequestContext
from ...typed import share_acknowledge, share_fetch
from .leader_hints import HINTED_ERRORS, LeaderHints
from .share_sessions import FINAL_EPOCH, ShareSession

MEMBER_ID_LENGTH_MAX: Final = 36
"""That of a UUID. Kafka takes no longer one."""
_NO_TOPIC: Final = TopicId(int=0)
_TYPES: Final = {int(kind): kind for kind in AcknowledgeType if kind is not AcknowledgeType.RETURN}
_NONE: Final = ErrorCode.NONE
_NO_THROTTLE_TIME: Final = bytes(4)
_NO_ERROR: Final = bytes(3)  # the code 0, and null for the message
_LEADER: Final = struct.Struct(">iib")  # id, epoch, and the number of tagged fields
_NO_LEADER: Final = _LEADER.pack(NONE_ID, NONE_ID, 0)

type ShareRequest = share_fetch.ShareFetchRequest | share_acknowledge.ShareAcknowledgeRequest
type _Batch = share_fetch.RequestAcknowledgementBatch | share_acknowledge.RequestAcknowledgementBatch
type Errors = dict[TopicIdPartition, ErrorCode]


class Refusal(NamedTuple):
    """The error of a whole request."""

    error: ErrorCode
    message: str | None = None


def refusal_of(request: ShareRequest, context: RequestContext) -> Refusal | None:
    """Returns why the request is refused, whatever its session is."""
    if not request.group_id:
        return Refusal(ErrorCode.INVALID_REQUEST, "the group id must not be empty")
    if error := context.shares.group_error(request.group_id):
        return Refusal(error)
    if not 0 < len(request.member_id or "") <= MEMBER_ID_LENGTH_MAX:
        return Refusal(ErrorCode.INVALID_REQUEST, f"the member id must have 1 to {MEMBER_ID_LENGTH_MAX} characters")
    return None


def resume_session(request: ShareRequest, context: RequestContext) -> ShareSession | ErrorCode:
    return context.broker.share_sessions.resume(
        request.group_id or "",
        request.member_id or "",
        request.share_session_epoch,
        context.client,
        context.connection_id,
    )


def partition_of(topic_id: TopicId | None, number: int) -> TopicIdPartition:
    return TopicIdPartition(topic_id or _NO_TOPIC, number)


async def acknowledge(
    request: ShareRequest, session: ShareSession, context: RequestContext, *, names_all: bool = False
) -> Errors:
    """Stores the acknowledgements.

    Returns the outcome for each partition that has some, or with `names_all` for each of the request. Closes the
    session if asked to.
    """
    batches: dict[TopicIdPartition, list[_Batch]] = {}
    for topic in request.topics:
        for entry in topic.partitions:
            if names_all or entry.acknowledgement_batches:
                batches.setdefault(partition_of(topic.topic_id, entry.partition_index), []).extend(
                    entry.acknowledgement_batches
                )
    errors: Errors = {}
    valid: dict[TopicIdPartition, list[Acknowledgement]] = {}
    for partition, of_partition in batches.items():
        parsed = acknowledgements_of(of_partition, request.is_renew_ack)
        errors[partition] = ErrorCode.INVALID_REQUEST if parsed is None else _NONE
        if parsed:
            valid[partition] = parsed
    # Also without acknowledgements: the call counts as a sign of life.
    errors.update(await context.shares.acknowledge(session.member, valid))
    if request.share_session_epoch == FINAL_EPOCH:
        session.member.close_in_order()
    return errors


def acknowledgements_of(batches: Sequence[_Batch], may_renew: bool) -> list[Acknowledgement] | None:
    """Converts the batches.

    Returns None unless they ascend, and each has one valid type for all its offsets or one for each of them.
    """
    result = []
    next_offset = 0
    for batch in batches:
        first = batch.first_offset
        last = batch.last_offset
        numbers = batch.acknowledge_types
        if not next_offset <= first <= last or len(numbers) not in (1, last - first + 1):
            return None
        next_offset = last + 1
        for number, run in groupby(numbers):
            kind = _TYPES.get(number)
            if kind is None or (kind is AcknowledgeType.RENEW and not may_renew):
                return None
            end = next_offset if len(numbers) == 1 else first + len(tuple(run))
            result.append(Acknowledgement(first, end - 1, kind))
            first = end
    return result


class ShareResponse:
    """Encodes a response of either API. By hand, because kio copies the records several times."""

    def __init__(self, context: RequestContext, refusal: Refusal | None, lock_ms: int | None) -> None:
        """Begins a response. `lock_ms` is None in versions without that field."""
        self.out = WireWriter(flexible=True)
        self._context = context
        self._hints: LeaderHints | None = None
        self.out.raw(_NO_THROTTLE_TIME)
        if refusal is None:
            self.out.raw(_NO_ERROR)
        else:
            self.error(refusal.error, refusal.message)
        if lock_ms is not None:
            self.out.int32(lock_ms)

    def error(self, error: ErrorCode, message: str | None = None) -> None:
        if error is _NONE:
            self.out.raw(_NO_ERROR)
        else:
            self.out.int16(error)
            self.out.nullable_string(message or error.message)

    def current_leader(self, partition: TopicIdPartition, error: ErrorCode, other: ErrorCode = _NONE) -> None:
        """Names the leader if one of the errors says that this broker is not the one (KIP-951)."""
        leader = None
        if error in HINTED_ERRORS or other in HINTED_ERRORS:
            image = self._context.broker.image()
            hints = self._hints = self._hints or LeaderHints(image, self._context.listener)
            leader = hints.current_leader(image.topic_names.get(partition.topic_id, ""), partition.partition)
        self.out.raw(_NO_LEADER if leader is None else _LEADER.pack(*leader, 0))

    def finish(self, partitions: Collection[TopicIdPartition], write: Callable[[TopicIdPartition], None]) -> bytes:
        """Returns the whole response. `write` adds the fields that follow the number of a partition."""
        topics: dict[TopicId, list[TopicIdPartition]] = {}
        for partition in partitions:
            topics.setdefault(partition.topic_id, []).append(partition)
        self.out.count(len(topics))
        for topic_id, of_topic in topics.items():
            self.out.uuid(topic_id)
            self.out.count(len(of_topic))
            for partition in of_topic:
                self.out.int32(partition.partition)
                write(partition)
                self.out.tags()
            self.out.tags()
        if self._hints is None:
            self.out.count(0)
        else:
            self._hints.write_node_endpoints(self.out)
        self.out.tags()
        return b"".join(self.out.parts())
