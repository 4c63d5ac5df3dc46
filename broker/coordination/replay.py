"""The records that a coordinator reads when it loads, and the interface that rebuilds its state from them. Pure."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass, field

from ...proto.identifiers import Offset, ProducerEpoch, ProducerId
from ...proto.records.transaction_marker import TransactionMarker


@dataclass(frozen=True, slots=True)
class LogRecord:
    """One record as it stands in the log."""

    offset: Offset
    key: bytes
    value: bytes | None
    written_ms: int = field(default=-1, kw_only=True)  # wall clock; -1: unknown
    leader_epoch: int = field(default=0, kw_only=True, compare=False)  # of the coordinator that wrote it
    account: str = field(default="", kw_only=True, compare=False)  # see `ledger.py`


@dataclass(frozen=True, slots=True)
class TransactionalRecord(LogRecord):
    """A record that counts only if its producer's next `TransactionMarker` commits it."""

    producer_id: ProducerId
    producer_epoch: ProducerEpoch


class Replay(ABC):
    """Builds the state of one shard from its log. Each attempt to load makes a new one.

    `str()` says what was found, for the broker's log. Records of transactions are replayed like all others; a
    coordinator that has any needs a `TransactionalReplay`.
    """

    @abstractmethod
    def replay(self, record: LogRecord) -> None:
        """Takes up one record; the last record of a key counts. One that cannot be read must be passed over."""

    def finish(self) -> Iterable[object]:
        """Does what is left after the last record, in steps: between them other tasks may run."""
        return ()


class TransactionalReplay(Replay):
    """Tells records of transactions from others, and learns how each transaction ended."""

    @abstractmethod
    def end_transaction(self, marker: TransactionMarker) -> None:
        """Ends the producer's open transaction, if it has one."""
