"""Requests to the transaction coordinator, and their answers. They are the same for both protocols. Pure."""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from ...proto.errors import ErrorCode
from ...proto.identifiers import NONE_ID, ProducerEpoch, ProducerId, TopicId
from ...proto.records.transaction_marker import TransactionMarker
from ..coordination.client_connection import Attempt, ClientConnection
from ..replication.transactions.verification import AddedPartition

NO_PRODUCER_ID: Final = ProducerId(NONE_ID)
NO_PRODUCER_EPOCH: Final = ProducerEpoch(NONE_ID)


class TransactionPartition(NamedTuple):
    """A partition that a transaction writes to."""

    topic: str
    partition: int
    topic_id: TopicId | None = None  # None: recorded by Apache Kafka, which keeps names alone. In a request: not known


@dataclass(frozen=True, slots=True)
class InitProducerIdRequest:
    """Begins or goes on with the use of a transactional id. `producer_id` and `producer_epoch` are both None for a new
    producer, and otherwise those that it has (KIP-360)."""

    transactional_id: str
    timeout_ms: int
    producer_id: ProducerId | None = None
    producer_epoch: ProducerEpoch | None = None
    client_id: str = ""
    client_host: str = ""
    connection: ClientConnection | None = None
    attempt: Attempt | None = None
    user: str = field(default="", compare=False)  # whose share of the memory it uses


@dataclass(frozen=True, slots=True)
class ProducerResult:
    """The producer id and epoch that the client must use from now on."""

    error: ErrorCode
    producer_id: ProducerId = NO_PRODUCER_ID
    producer_epoch: ProducerEpoch = NO_PRODUCER_EPOCH


@dataclass(frozen=True, slots=True)
class AddPartitionsRequest:
    """Adds partitions to the transaction; the first ones begin it."""

    transactional_id: str
    producer_id: ProducerId
    producer_epoch: ProducerEpoch
    partitions: Sequence[TransactionPartition]
    verify_only: bool = False  # add nothing: say which of them belong to it
    client_version: int = 1  # of the transaction protocol: 1 or 2
    connection: ClientConnection | None = None  # matters with protocol 1 only


@dataclass(frozen=True, slots=True)
class EndTransactionRequest:
    """Commits or aborts."""

    transactional_id: str
    producer_id: ProducerId
    producer_epoch: ProducerEpoch
    commits: bool
    client_version: int = 1
    connection: ClientConnection | None = None  # matters with protocol 1 only


@dataclass(frozen=True, slots=True)
class TransactionDescription:
    """One transactional id, as operators see it."""

    transactional_id: str
    error: ErrorCode = ErrorCode.NONE
    state: str = ""  # in Kafka's words: "Ongoing", "PrepareCommit" ...
    timeout_ms: int = 0
    started_ms: int | None = None  # wall clock; None: no transaction is open
    producer_id: ProducerId = NO_PRODUCER_ID
    producer_epoch: ProducerEpoch = NO_PRODUCER_EPOCH
    partitions: tuple[TransactionPartition, ...] = ()
    client_id: str = ""  # who used the id last; "" if its record does not say
    client_host: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionFilter:
    """Which transactions to list. Those that pass all conditions are."""

    states: Collection[str] = ()  # Kafka's names; none: all
    producer_ids: Collection[int] = ()  # none: all
    running_longer_than_ms: int | None = None  # only transactions that are open for longer (KIP-994)
    matching: Callable[[Iterable[str]], Collection[str]] | None = None  # those of the transactional ids that are wanted


@dataclass(frozen=True, slots=True)
class TransactionList:
    """The transactional ids that one broker coordinates."""

    error: ErrorCode
    transactions: tuple[TransactionDescription, ...] = ()
    unknown_states: tuple[str, ...] = ()  # names in the filter that are none


class MarkerDelivery(Protocol):
    """Markers that are on their way."""

    def cancel(self) -> None:
        """Stops sending the markers, because the coordinator has lost its leadership."""


class MarkerSender(Protocol):
    """Brings markers to the leaders of partitions."""

    def send(
        self,
        transactional_id: str,
        marker: TransactionMarker,
        transaction_version: int,
        partitions: Sequence[TransactionPartition],
        done: Callable[[ErrorCode], None],
    ) -> MarkerDelivery:
        """Tries until every partition has the marker on all its replicas in sync, or is known to be deleted.

        Then `done` is called, once, never from within this call: with NONE, or with TRANSACTION_COORDINATOR_FENCED if a
        leader has heard of a newer coordinator. It is not called after `cancel`.
        """

    def tell_added(self, added: AddedPartition, partitions: Sequence[TransactionPartition]) -> None:
        """Tells the leaders of these partitions, once, that they belong to a transaction. They ask if they do not hear
        of it."""
