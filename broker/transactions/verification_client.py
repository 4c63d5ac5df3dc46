"""Asks the coordinator of a transactional id, wherever it is, whether partitions belong to a transaction.

It repeats a question while the answer may change soon: for a moment while the previous transaction is being completed,
and longer while the coordinator moves or cannot be reached. A question can be repeated without harm, because partitions
that belong to the transaction are not added again.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from ...base.backoff import Backoff
from ...base.clock import Clock
from ...base.timeouts import GrowingTimeouts
from ...cluster.image import MetadataImage
from ...proto.errors import ErrorCode, NetworkError
from ...proto.identifiers import BrokerId, ProducerEpoch, ProducerId
from ..coordination.keys import partition_of
from ..replication.transactions.verification import VerificationRequest
from .marker_writer import TRANSACTIONS_TOPIC
from .peers import Peers
from .service import VerifyPartitions

BUSY_MS_MAX: Final = 100
"""How long a question is repeated after CONCURRENT_TRANSACTIONS; the default of Kafka's
add.partitions.to.txn.retry.backoff.max.ms."""
BUSY_PAUSE_MS: Final = 20
WAIT_MS_MAX: Final = 1_000
"""How long the coordinator may take at first. The batch waits in memory, so the producer had better send it again."""

_FINAL: Final = {
    ErrorCode.NONE: ErrorCode.NONE,
    ErrorCode.INVALID_TXN_STATE: ErrorCode.INVALID_TXN_STATE,
    ErrorCode.TRANSACTION_ABORTABLE: ErrorCode.INVALID_TXN_STATE,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING: ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.INVALID_PRODUCER_EPOCH: ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH,  # who writes data is told so (KIP-588)
}
"""What the coordinator has decided, and how that is told to a producer."""


class VerificationClient:
    """Implements `TransactionVerifier`. Lives on one event loop."""

    def __init__(
        self,
        *,
        broker_id: BrokerId,
        coordinator: VerifyPartitions,
        peers: Peers,
        image: Callable[[], MetadataImage],
        clock: Clock,
    ) -> None:
        """Creates the client. `coordinator` is this broker's own, which is asked without the network."""
        self._broker_id = broker_id
        self._coordinator = coordinator
        self._peers = peers
        self._image = image
        self._clock = clock
        self._timeouts = GrowingTimeouts()
        self._asking: dict[tuple[str, ProducerId], list[ProducerEpoch]] = {}  # the epochs of open questions

    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        """Asks the transaction's coordinator about the partitions; see `TransactionVerifier`.

        A question gives way to one of the same producer in a newer epoch.
        """
        producer = question.transactional_id, question.producer_id
        epochs = self._asking.setdefault(producer, [])
        epochs.append(question.producer_epoch)
        try:
            with self._timeouts.attempt(self._coordinator_of(question.transactional_id), WAIT_MS_MAX) as attempt:
                return await self._repeat(question, epochs, attempt.timeout_ms)
        finally:
            epochs.remove(question.producer_epoch)
            if not epochs:
                del self._asking[producer]

    async def _repeat(
        self, question: VerificationRequest, epochs: Sequence[ProducerEpoch], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        began_ms = self._clock.monotonic_ms()
        left_ms = timeout_ms
        backoff = Backoff(BUSY_PAUSE_MS, WAIT_MS_MAX)
        while max(epochs) == question.producer_epoch:
            errors = await self._ask(question, left_ms)
            pause_ms = backoff.upcoming_ms
            waited_ms = self._clock.monotonic_ms() - began_ms + pause_ms
            undecided = {error for error in errors if error not in _FINAL}
            limit_ms = BUSY_MS_MAX if undecided == {ErrorCode.CONCURRENT_TRANSACTIONS} else WAIT_MS_MAX
            if not undecided or waited_ms >= limit_ms:
                return [_error_for_producer(error) for error in errors]
            await asyncio.sleep(pause_ms / 1000)
            left_ms = timeout_ms - waited_ms
            if limit_ms == WAIT_MS_MAX:
                backoff.count_failure()
        return [ErrorCode.INVALID_PRODUCER_EPOCH] * len(question.partitions)

    async def _ask(self, question: VerificationRequest, timeout_ms: int) -> Sequence[ErrorCode]:
        """Asks once."""
        coordinator = self._coordinator_of(question.transactional_id)
        if coordinator is None:
            return [ErrorCode.COORDINATOR_NOT_AVAILABLE] * len(question.partitions)
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                if coordinator == self._broker_id:
                    return await self._coordinator(question)
                return await self._peers.check_partitions(coordinator, question, timeout_ms)
        except NetworkError, TimeoutError:
            return [ErrorCode.NETWORK_EXCEPTION] * len(question.partitions)

    def _coordinator_of(self, transactional_id: str) -> BrokerId | None:
        topic = self._image().topics.get(TRANSACTIONS_TOPIC)
        return None if topic is None else topic.partitions[partition_of(transactional_id, len(topic.partitions))].leader


def _error_for_producer(error: ErrorCode) -> ErrorCode:
    if error is ErrorCode.CONCURRENT_TRANSACTIONS:
        return error
    return _FINAL.get(error, ErrorCode.NOT_ENOUGH_REPLICAS)
