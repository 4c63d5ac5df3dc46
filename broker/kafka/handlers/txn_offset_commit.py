"""TxnOffsetCommit (key 28), versions 0 to 6: commits offsets in a transaction. They count once it is committed.

    2    leader epochs (KIP-320)
    3    flexible; clients say which member they are, and members of an earlier generation are refused (KIP-447)
    4    TRANSACTION_ABORTABLE in place of INVALID_TXN_STATE, after which producers give up (KIP-890)
    5    the broker adds the group to the transaction; until then, clients do so with AddOffsetsToTxn (KIP-890)
    6    topics by id; GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH, which were ILLEGAL_GENERATION before (KIP-1319)

Producers older than version 2 may crash at COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296). They get
COORDINATOR_NOT_AVAILABLE.
"""

from typing import Final

from ....cluster.security.acls import Operation
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import Offset, ProducerEpoch, ProducerId
from ...groups.group_request import (
    OffsetCommitRequest,
    OffsetToCommit,
    TransactionOffsetCommitRequest,
)
from ...replication.transactions.verification import ProducerTransaction
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)
from .shared.committed_topics import topic_names
from .shared.fields import leader_epoch
from .shared.full_coordinator import as_policy_violation

_LOADING_VERSION: Final = 2
_ABORTABLE_VERSION: Final = 4
_ADDING_VERSION: Final = 5
_MEMBER_EPOCH_VERSION: Final = 6
_TOPIC_ID_VERSION: Final = 6


async def handle(request: TxnOffsetCommitRequest, context: RequestContext) -> TxnOffsetCommitResponse:
    """Returns an error code for each partition. If one topic is missing, the offsets of the others are committed."""
    version = context.api_version
    names = topic_names(request.topics, context.broker.image(), by_id=version >= _TOPIC_ID_VERSION)
    unknown = _error_of_unknown_topics(request, context) if None in names else ErrorCode.NONE
    result = await context.groups.commit_transaction_offsets(_commit(request, await _offsets(request, names), context))
    errors = (error_for_client(as_policy_violation(error), version) for error in result.errors)
    return TxnOffsetCommitResponse(
        throttle_time=NO_THROTTLE,
        topics=tuple(
            TxnOffsetCommitResponseTopic(
                name=topic.name,
                topic_id=topic.topic_id,
                partitions=tuple(
                    TxnOffsetCommitResponsePartition(
                        partition_index=partition.partition_index, error_code=unknown if name is None else next(errors)
                    )
                    for partition in topic.partitions
                ),
            )
            for topic, name in zip(request.topics, names, strict=True)
        ),
    )


def _error_of_unknown_topics(request: TxnOffsetCommitRequest, context: RequestContext) -> ErrorCode:
    """Returns the error for unknown topic ids.

    The permissions for the transaction and the group come first, as for all other topics.
    """
    return (
        context.permissions.transactional_id_error(Operation.WRITE, request.transactional_id)
        or context.permissions.group_error(Operation.READ, request.group_id)
        or ErrorCode.UNKNOWN_TOPIC_ID
    )


def _commit(
    request: TxnOffsetCommitRequest, offsets: tuple[OffsetToCommit, ...], context: RequestContext
) -> TransactionOffsetCommitRequest:
    version = context.api_version
    return TransactionOffsetCommitRequest(
        transaction=ProducerTransaction(
            request.transactional_id,
            adds_partitions=version >= _ADDING_VERSION,
            knows_abortable=version >= _ABORTABLE_VERSION,
        ),
        producer_id=ProducerId(request.producer_id),
        producer_epoch=ProducerEpoch(request.producer_epoch),
        offsets=OffsetCommitRequest(
            group_id=request.group_id,
            generation_or_member_epoch=request.generation_id_or_member_epoch,
            member_id=request.member_id,
            group_instance_id=request.group_instance_id,
            offsets=offsets,
            understands_member_epochs=version >= _MEMBER_EPOCH_VERSION,
        ),
        connection=context.connection,
    )


def error_for_client(error: ErrorCode, version: int) -> ErrorCode:
    if error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and version < _LOADING_VERSION:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return error


async def _offsets(request: TxnOffsetCommitRequest, names: list[str | None]) -> tuple[OffsetToCommit, ...]:
    time_slice = TimeSlice()
    offsets = []
    for topic, name in zip(request.topics, names, strict=True):
        if name is None:
            continue
        for partition in topic.partitions:
            offsets.append(
                OffsetToCommit(
                    topic=name,
                    partition=partition.partition_index,
                    offset=Offset(partition.committed_offset),
                    leader_epoch=leader_epoch(partition.committed_leader_epoch),
                    metadata=partition.committed_metadata or "",
                    topic_id=topic.topic_id,
                )
            )
            await time_slice.pause()
    return tuple(offsets)
