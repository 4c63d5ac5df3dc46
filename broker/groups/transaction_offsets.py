"""Offsets that are committed in transactions, in one shard (KIP-98, KIP-447): their commits, and how they end.

The records of such a commit are written as all others, but in the producer's name. They count once the transaction's
marker is in the same partition (`committed_offsets.py`). Before its first record here, the producer's coordinator must
know that this partition belongs to the transaction: else no marker would ever come, and the offset would wait forever.
"""

import logging
from typing import Final

from ...proto.errors import ErrorCode
from ...proto.records.transaction_marker import TransactionMarker
from ..coordination.append_errors import error_of_append
from ..coordination.batches import Producer
from .group_request import OffsetCommitResult, TransactionOffsetCommitRequest
from .offsets import ShardOffsets
from .shard import GroupShard

logger = logging.getLogger(__name__)

_SEQUENCE: Final = 0
"""The sequence of every batch. As in Kafka, a coordinator does not number the batches that it writes for a producer."""


class TransactionOffsets:
    """Writes the transactional offset commits and the transaction markers of one shard."""

    def __init__(self, shard: GroupShard) -> None:
        self._shard = shard

    async def commit(self, request: TransactionOffsetCommitRequest) -> OffsetCommitResult:
        """Appends the valid offsets of the request, which then wait for the end of the transaction."""
        shard = self._shard
        offsets = request.offsets
        producer = Producer(request.producer_id, request.producer_epoch, _SEQUENCE, is_transactional=True)
        error = await shard.outcome_of(
            shard.log.join_transaction(request.transaction, producer.producer_id, producer.producer_epoch)
        )
        if error is ErrorCode.NONE and self._may_be_late(request):
            error = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS  # the client sends it again, to the same broker
        if error is ErrorCode.NONE:
            result = await ShardOffsets(shard).commit(offsets, producer)
        else:
            logger.debug(
                "transactional_commit_refused partition=%s group=%s transactional_id=%s error=%s",
                *(shard, offsets.group_id, request.transaction.transactional_id, error.name),
            )
            result = OffsetCommitResult((_error_of_join(error),) * len(offsets.offsets))
        return OffsetCommitResult(tuple(_error_for_client(code, request) for code in result.errors))

    def _may_be_late(self, request: TransactionOffsetCommitRequest) -> bool:
        shard = self._shard
        origin = request.connection or request.attempt
        return origin is not None and shard.late_commits.holds_back(
            request.producer_id, origin, shard.clock.monotonic_ms()
        )

    async def end(self, marker: TransactionMarker, transaction_version: int) -> ErrorCode:
        """Writes the marker that ends a producer's transaction.

        NONE once every replica in sync has it, and every fetch of offsets shows what it did (KAFKA-17507).
        """
        shard = self._shard
        shard.queue.flush()  # commits that have their turn at the end of this iteration were there first
        appended = shard.log.append_marker(marker, transaction_version, shard.context.append_timeout_ms)
        if isinstance(appended, ErrorCode):
            return appended
        if not appended.is_repeated:  # otherwise the offsets that wait may be of the producer's next transaction
            shard.offsets.transaction_ended(appended.end_offset, marker.producer_id, commits=marker.commits)
            shard.ledger.end_transaction(marker)
        error = await shard.outcome_of(appended.outcome)
        if error is ErrorCode.NONE:
            shard.settle_offsets()
        # The next leader must get it again.
        return ErrorCode.NOT_LEADER_OR_FOLLOWER if error is ErrorCode.NOT_COORDINATOR else error


def _error_of_join(error: ErrorCode) -> ErrorCode:
    """Returns the client's error after a failure to join the transaction.

    If the transaction's coordinator could not be asked, the client must try again, but at no other broker
    (KAFKA-16386).
    """
    if error is ErrorCode.NOT_ENOUGH_REPLICAS:
        return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return error_of_append(error)


def _error_for_client(error: ErrorCode, request: TransactionOffsetCommitRequest) -> ErrorCode:
    """Returns the error in words that the client knows."""
    if error is ErrorCode.INVALID_TXN_STATE and request.transaction.knows_abortable:
        return ErrorCode.TRANSACTION_ABORTABLE
    if error is ErrorCode.STALE_MEMBER_EPOCH and not request.offsets.understands_member_epochs:
        return ErrorCode.ILLEGAL_GENERATION
    return error
