"""Transaction verification (KIP-890): before a producer's first batch, a leader asks the coordinator whether the
partition belongs to the transaction.

Without it, a delayed batch could open a transaction that nobody ever ends (KAFKA-14402). Pure; `broker/transactions/`
sends the request.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, Protocol

from ....proto.errors import ErrorCode, InvalidProducerIdMappingError
from ....proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicId, TopicPartition
from ....proto.records.batch import HEADER_SIZE, Buffer, parse_header

_KNOWN_TO_ALL_VERSIONS: Final = frozenset(
    {ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.INVALID_PRODUCER_ID_MAPPING, ErrorCode.NOT_LEADER_OR_FOLLOWER}
)


class ProducerTransaction(NamedTuple):
    """The transaction in which a request writes, and what its client understands."""

    transactional_id: str
    adds_partitions: bool = True  # the broker adds partitions to the transaction, as the client does not (protocol v2)
    knows_abortable: bool = True  # the client understands TRANSACTION_ABORTABLE; others get INVALID_TXN_STATE

    def produce_error(self, error: ErrorCode) -> ErrorCode:
        """Returns what a producer is told if the coordinator answers with `error`: its version must understand how to
        go on.
        """
        if error is ErrorCode.INVALID_TXN_STATE:
            return ErrorCode.TRANSACTION_ABORTABLE if self.knows_abortable else error
        if error is ErrorCode.PRODUCER_FENCED:
            return ErrorCode.INVALID_PRODUCER_EPOCH
        if error in _KNOWN_TO_ALL_VERSIONS or (error is ErrorCode.CONCURRENT_TRANSACTIONS and self.adds_partitions):
            return error
        return ErrorCode.NOT_ENOUGH_REPLICAS  # every client sends the batch again, and does not look for another leader


class TransactionWriter(NamedTuple):
    """A producer that writes in a transaction."""

    transaction: ProducerTransaction
    producer_id: ProducerId
    producer_epoch: ProducerEpoch


def writer_of(batches: Iterable[Buffer], transaction: ProducerTransaction) -> TransactionWriter | None:
    """Returns the producer of the transactional batches among these; None if there are none.

    :raises InvalidProducerIdMappingError: there are several, but a transaction has one.
    """
    producers = {
        (header.producer_id, header.producer_epoch)
        for header in (parse_header(batch) for batch in batches if len(batch) >= HEADER_SIZE)
        if header.is_transactional and header.producer_id >= 0
    }
    if not producers:
        return None
    if len(producers) > 1:
        raise InvalidProducerIdMappingError("the request has transactional batches of several producers")
    [(producer_id, producer_epoch)] = producers
    return TransactionWriter(transaction, ProducerId(producer_id), ProducerEpoch(producer_epoch))


class VerificationRequest(NamedTuple):
    """Do these partitions belong to the open transaction of this producer?"""

    transactional_id: str
    producer_id: ProducerId
    producer_epoch: ProducerEpoch
    partitions: Sequence[TopicPartition]
    adds: bool  # add those that do not, and begin a transaction if none is open
    topic_ids: Sequence[TopicId | None] = ()  # one for each partition, or none at all; None: not known
    coordinator_epoch: LeaderEpoch | None = None
    """The coordinator epoch of the producer's last marker in these partitions; -1: there is none. With it, a
    coordinator that has been replaced without knowing it can say yes without harm: if its successor has ended the
    transaction here, that marker has a higher epoch, or it comes after the question and lets the guard fall. None: not
    known.
    """


class AddedPartition(NamedTuple):
    """What a coordinator tells a leader unasked: a producer has added the partition to its open transaction."""

    producer_id: ProducerId
    producer_epoch: ProducerEpoch
    coordinator_epoch: LeaderEpoch
    decision: int
    """Above the `TransactionMarker.decision` of earlier markers, and not above that of later ones."""


class TransactionVerifier(Protocol):
    """Asks the coordinator of the transactional id, on whichever broker it is."""

    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        """Returns one error for each partition: NONE if it belongs to the transaction. Never raises.

        INVALID_TXN_STATE: the partition does not belong to it, or no transaction is open. INVALID_PRODUCER_EPOCH: a
        newer producer has taken over. INVALID_PRODUCER_ID_MAPPING: the id has another producer id.
        CONCURRENT_TRANSACTIONS: the previous transaction is still being completed, even after a wait. Anything else is
        NOT_ENOUGH_REPLICAS, which makes a producer send its batch again: the coordinator could not be reached in time.
        """
