"""The entries of a history about copiers, which are programs that read, process and write in transactions.

A copier writes each record of its input to COPIES partitions of the output, and commits its offsets in the same
transaction. A copy names its transaction and its source record. So the output alone shows what became of each
transaction, and the checker need not trust any library.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from campaigns.history.history import Outcome

COPIES: Final = 2


class Source(NamedTuple):
    """Records of one partition that a transaction copies; `end` is the offset after the last one."""

    partition: int  # the partition's number in the history
    begin: int
    end: int


class Copy(NamedTuple):
    """A record of the output."""

    partition: int
    offset: int
    transaction: str
    source_partition: int
    source_offset: int

    @property
    def source(self) -> tuple[int, int]:
        """Partition and offset of the record that it was made from."""
        return self.source_partition, self.source_offset


class Ending(StrEnum):
    """How a transaction ended, as far as its copier knows. It is only counted; rules use `Transaction.outcome`."""

    COMMITTED = "committed"
    ABORTED = "aborted"  # as the copier wanted it
    FAILED = "failed"  # aborted after an error
    FENCED = "fenced"  # another copier had taken over its transactional id
    TIMED_OUT = "timed out"  # not committed, and open for longer than its time-out
    LEFT_OPEN = "left open"  # the copier was killed before it asked for an end
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Transaction:
    """A transaction of a copier.

    * `ok`: the copier was told that it is committed.
    * `failed`: nobody has ever asked to commit it, or the copier was told that it is aborted.
    * `unknown`: it may be either, but all of it must be the same.
    """

    name: str  # the copier's group, the number of its start, and a count
    opened_ns: int
    asked_ns: int  # when the copier asked for the end, or got an error before that
    ended_ns: int
    outcome: Outcome
    ending: Ending
    sources: tuple[Source, ...] = ()  # known if the copier has asked for the end
    error: str | None = None

    @property
    def group(self) -> str:
        """The consumer group of the copier."""
        return group_of(self.name)


@dataclass(frozen=True, slots=True)
class CopiesRead:
    """What a reader with read_committed got next. It reads each partition from the beginning."""

    reader: str
    copies: tuple[Copy, ...]
    is_last: bool = False  # the reader has come to the end of each partition


@dataclass(frozen=True, slots=True)
class TransactionsLeft:
    """What had not ended when all copiers had stopped and the time-outs of their transactions were over."""

    unfinished: tuple[tuple[str, str], ...] = ()  # transactional ids and their states
    held_back: tuple[tuple[str, int, int, str], ...] = ()
    """Partition, last stable offset, high watermark, and who has an open transaction there."""


type CopyEntry = Transaction | CopiesRead | TransactionsLeft


def group_of(transaction: str) -> str:
    """The group of the copier that has made a transaction of this name."""
    return transaction.partition(".")[0]


def to_json(entry: CopyEntry) -> dict[str, Any]:
    """The entry as a line of a history has it."""
    match entry:
        case Transaction():
            times = {"opened_ns": entry.opened_ns, "asked_ns": entry.asked_ns, "ended_ns": entry.ended_ns}
            end = {"outcome": entry.outcome, "ending": entry.ending, "error": entry.error}
            return {"transaction": entry.name, **times, **end, "sources": entry.sources}
        case CopiesRead(reader, copies, is_last):
            return {"copies_read": copies, "reader": reader, "is_last": is_last}
        case TransactionsLeft(unfinished, held_back):
            return {"transactions_left": unfinished, "held_back": held_back}


def from_json(value: dict[str, Any]) -> CopyEntry | None:
    """The entry of a line; None if it is of another kind.

    :raises KeyError, TypeError, ValueError: it is damaged
    """
    if "transaction" in value:
        if value["outcome"] not in ("ok", "failed", "unknown"):
            raise ValueError(f"a transaction that ended {value['outcome']!r}")
        sources = tuple(Source(int(partition), int(begin), int(end)) for partition, begin, end in value["sources"])
        times = (int(value["opened_ns"]), int(value["asked_ns"]), int(value["ended_ns"]))
        end = (value["outcome"], Ending(value["ending"]))
        return Transaction(str(value["transaction"]), *times, *end, sources, value["error"])
    if "copies_read" in value:
        copies = tuple(Copy(int(p), int(o), str(name), int(sp), int(so)) for p, o, name, sp, so in value["copies_read"])
        return CopiesRead(str(value["reader"]), copies, bool(value["is_last"]))
    if "transactions_left" in value:
        unfinished = tuple((str(name), str(state)) for name, state in value["transactions_left"])
        held_back = tuple((str(name), int(lso), int(hw), str(who)) for name, lso, hw, who in value["held_back"])
        return TransactionsLeft(unfinished, held_back)
    return None
