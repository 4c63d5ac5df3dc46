"""What the coordinator knows about one transactional id: its producer, and how far its current transaction is. Pure.

    state                 entered from
    Empty                 Empty, CompleteCommit, CompleteAbort    a producer begins to use the id
    Ongoing               Ongoing, Empty, Complete*               partitions are added
    PrepareCommit         Ongoing                                 the client commits
    PrepareAbort          Ongoing, Empty, Complete*               the client aborts, is fenced, or takes too long
    CompleteCommit/Abort  PrepareCommit/Abort                     every partition has its marker

Once a Prepare record is replicated, nothing changes the result any more. An id that nobody has used for long is removed
in Empty and Complete*, with a tombstone (Kafka's state Dead).

Each end of a transaction under KIP-890 (protocol 2) raises the producer's epoch. The highest epoch is kept for markers,
and no client ever gets it: before that, the transactional id moves to a new producer id.

It also moves if the log may have lost its end, as in a power failure with syncs off. Epochs are then not synced before
they are given out, so any of the later ones may be in use. Producer ids always are, by the controllers.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple

from ...proto.identifiers import ProducerEpoch, ProducerId
from .requests import TransactionPartition

PRODUCER_EPOCH_MAX: Final = 2**15 - 1


class TransactionState(IntEnum):
    """Kafka's numbers, as they stand in the log."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5

    @property
    def title(self) -> str:
        """Kafka's name, such as "PrepareCommit"."""
        return _TITLES[self]

    @property
    def is_prepare(self) -> bool:
        """True while the markers are on their way."""
        return self in (TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT)

    @property
    def is_commit(self) -> bool:
        """True if the last transaction was committed."""
        return self in (TransactionState.PREPARE_COMMIT, TransactionState.COMPLETE_COMMIT)


_TITLES: Final = {state: "".join(map(str.capitalize, state.name.split("_"))) for state in TransactionState}
STATE_TITLES: Final = frozenset({*_TITLES.values(), "Dead", "PrepareEpochFence"})
"""All states that Kafka knows by name. No client ever sees an id in one of the last two."""


class ProducerIdAndEpoch(NamedTuple):
    """What a producer proves itself with."""

    producer_id: ProducerId
    producer_epoch: ProducerEpoch


@dataclass(frozen=True, slots=True)
class TransactionMetadata:
    """One record of the log. Times are wall clock, in ms."""

    producer_id: ProducerId
    producer_epoch: ProducerEpoch  # in a Prepare state: that of the markers
    timeout_ms: int
    state: TransactionState = TransactionState.EMPTY
    partitions: frozenset[TransactionPartition] = frozenset()
    updated_ms: int = 0
    started_ms: int | None = None  # None: no transaction is open
    # What the client had before the coordinator raised its epoch. A request that comes with this is a repeated one,
    # whose answer was lost. None once the client has used its new epoch, or another client has taken over.
    former: ProducerIdAndEpoch | None = None
    next_producer_id: ProducerId | None = None  # in a Prepare state: the id to go on with, from epoch 0
    protocol: int = 0  # of the client; in a Prepare state 2 says that the markers have a higher epoch than the records
    timed_out: bool = False  # the last transaction was aborted because it took too long
    may_lack_epochs: bool = False  # later epochs of the producer id may have been given out, and their records lost
    client_id: str = ""  # of the last InitProducerId, for operators; "" if the record does not say
    client_host: str = ""

    @property
    def current(self) -> ProducerIdAndEpoch:
        """What the client must come with from now on."""
        if self.next_producer_id is not None:
            return ProducerIdAndEpoch(self.next_producer_id, ProducerEpoch(0))
        return ProducerIdAndEpoch(self.producer_id, self.producer_epoch)
