"""The history of a run: what each client tried, the outcomes, the faults, and the replicas on disk.

The checker knows nothing but the history. The model is that of Jepsen's kafka workload (jepsen-io/jepsen,
jepsen/src/jepsen/tests/kafka.clj). Every value is a unique integer, and every operation has one of three outcomes:

* `ok`: the client was told that it succeeded.
* `failed`: it definitely has not happened and never will, as with a record that is too large. A time-out is never this.
* `unknown`: it may have happened, may still happen, or may never happen. The checker accepts all three.

The checker relies on these rules:

* Every operation that began is in the history. One that is in flight when its process is discarded ends as `unknown`.
* A process is one producer and one consumer. New clients get a new process number. A `crash` is the last operation of
  its process, and all others have ended by then.
* The operations of one process are in the order in which they began. Those of different processes can be in any order.
* A `send` lasts from the call for its first record to the result of its last, and may overlap any other operation of
  its process. The producer gets the records in the order of the sends. The consumer's operations never overlap.
* All times are nanoseconds of the machine's monotonic clock.
* A `partition` is a number that identifies a topic-partition among those of all topics.

The file has JSON lines: a header, and then one entry per line. Each line is flushed, so a crash loses nothing.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from threading import Lock
from types import TracebackType
from typing import Any, Literal, NamedTuple, get_args

from campaigns.history import copying
from campaigns.history.copying import CopiesRead, Transaction, TransactionsLeft

FORMAT = "klamm-history"
VERSION = 1

type Outcome = Literal["ok", "failed", "unknown"]
type Kind = Literal[
    "send", "poll", "assign", "subscribe", "commit", "committed", "crash", "final-poll", "final-committed"
]

OUTCOMES: frozenset[str] = frozenset(get_args(Outcome.__value__))
_REVOCATION_FIELDS = ("partitions", "asked_ns", "gone_ns", "gone_until_ns", "back_ns")
_COMPACTED_FIELDS = ("topic", "partition", "high_watermark", "log_end_offset", "records", "committed")
KINDS: frozenset[str] = frozenset(get_args(Kind.__value__))


class HistoryError(Exception):
    """The file is damaged, or its writer broke one of the rules in this module's docstring."""


class Sent(NamedTuple):  # a tuple, because a history holds millions of them
    """One record of a `send`, in the order of the calls; each has an outcome of its own."""

    partition: int
    value: int  # unique in the whole campaign
    outcome: Outcome
    offset: int | None = None  # None without an ack, or if the ack has no offset (librdkafka after a retry)
    ended_ns: int | None = None  # when this record's ack or error came; None: when the operation ended


class Polled(NamedTuple):
    """One record that a consumer gave to its caller."""

    partition: int
    offset: int
    value: int


class Position(NamedTuple):
    """The next offset to read in a partition; None where it is not known, or where there is none."""

    partition: int
    offset: int | None = None


@dataclass(frozen=True, slots=True)
class Rebalance:
    """A change of a subscribed consumer's assignment, as its listener saw it. `revoked` (or lost) is applied first.

    An eager rebalance revokes everything and assigns it again, so polls may then start elsewhere. A cooperative one
    names only what has changed, and in all other partitions polls must continue without a jump.
    """

    revoked: tuple[int, ...] = ()
    assigned: tuple[Position, ...] = ()  # with the offset from which the consumer begins, where it says so
    polled_before: int = 0  # how many records of the operation's `polls` came before it


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation of a client process, and its outcome.

    * `send` has `sends`. It is `ok` if all records were acked, `failed` if none was appended, and otherwise `unknown`.
    * `poll` has `polls` in their order, and the `rebalances` during it. If it raised, it has the records before the
      error. `unknown` means that it may have dropped records, so the next poll may jump forward.
    * `final-poll` is a poll by a process that reads from the beginning. After all faults, such processes read all.
    * `assign` gives the consumer exactly the partitions and offsets in `positions`, and ends a subscription.
    * `subscribe` drops the consumer's partitions. New ones come with the `rebalances` of this or a later operation.
    * `commit` has the next offsets to read in `positions`. It is also `unknown` if only some were accepted, or if the
      library retried, because the first attempt may have succeeded.
    * `committed` has the group's committed offsets in `positions`, as the coordinator reported them.
    * `final-committed` is the same after all clients have stopped, when the offsets no longer change.
    * `crash` means that the process is discarded. Its outcome is `ok`.
    """

    process: int
    client: str  # the library: "klamm", "confluent-kafka", "kafka-python"
    kind: Kind
    began_ns: int
    ended_ns: int  # if the outcome is unknown, when the client stopped waiting
    outcome: Outcome
    sends: tuple[Sent, ...] = ()
    polls: tuple[Polled, ...] = ()
    positions: tuple[Position, ...] = ()
    rebalances: tuple[Rebalance, ...] = ()
    group: str | None = None  # of subscribe, commit and committed; None where a consumer has none
    error: str | None = None  # what the client said, where it was not ok


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault, its target and its duration.

    It is written when it begins, and again when it ends. The later line with the same kind, target and beginning
    replaces the earlier one.
    """

    kind: str  # such as "kill-leader"
    target: str  # such as "broker-2"
    began_ns: int
    ended_ns: int | None = None  # None: it lasts, or it lasted to the end
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Revocation:
    """A client's permission to write was revoked and restored. This entry must come before the client's operations."""

    client: str
    partitions: tuple[int, ...]
    asked_ns: int  # the command was given: from now on some brokers may refuse writes
    gone_ns: int | None  # every broker refuses writes; None if not all have confirmed it
    gone_until_ns: int  # the command to give it back was given
    back_ns: int | None  # every broker accepts writes again; None if not all have confirmed it


@dataclass(frozen=True, slots=True)
class LogEntry:
    """A batch (or a single record: then both offsets are the same) as it lies on a disk."""

    base_offset: int
    last_offset: int  # inclusive
    leader_epoch: int
    digest: str  # of its bytes, or of its value: whatever is the same where replicas agree


@dataclass(frozen=True, slots=True)
class ReplicaLog:
    """One replica, read from its disk after the faults healed and the cluster stopped."""

    broker: int
    topic: str
    partition: int
    entries: tuple[LogEntry, ...]  # by offset, from the log's start


class KeyedRecord(NamedTuple):
    """A record of a compacted log."""

    offset: int
    key: str  # in hexadecimal, as is the value
    value: str | None  # None: a tombstone


class CommittedOffset(NamedTuple):
    """What a record of __consumer_offsets says."""

    group: str
    partition: int  # the campaign's number
    offset: int


@dataclass(frozen=True, slots=True)
class CompactedLog:
    """One replica of a compacted topic on disk, reduced to what compaction must keep."""

    broker: int
    topic: str
    partition: int  # within the topic, because the history has no numbers for internal partitions
    high_watermark: int  # before the cluster stopped, when every replica was in sync
    log_end_offset: int
    records: tuple[KeyedRecord, ...]  # each key's latest, by offset
    committed: tuple[CommittedOffset, ...] = ()  # the decoded records, for __consumer_offsets only


type Entry = Operation | Fault | Revocation | ReplicaLog | CompactedLog | copying.CopyEntry


class HistoryWriter:
    """Appends entries to a file; any thread may call it.

    :raises FileExistsError: a history is never written over another.
    """

    def __init__(self, path: Path, facts: dict[str, str] | None = None) -> None:
        """`facts`, such as the seed, are written to the header."""
        self._lock = Lock()
        self._file = path.open("x", encoding="utf-8", buffering=1)
        self._file.write(_dump({"format": FORMAT, "version": VERSION, "facts": facts or {}}))

    def append(self, entry: Entry) -> None:
        """Writes the entry as one line, and flushes it."""
        line = to_line(entry)
        with self._lock:
            self._file.write(line)

    def close(self) -> None:
        with self._lock:
            self._file.close()

    def __enter__(self) -> HistoryWriter:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class HistoryFile:
    """A history on disk. Each iteration reads the file again, so that a long history need not fit into memory.

    The entries are numbered from 0, and entry n is in line n + 2. An incomplete last line, as a crash leaves it, is
    ignored.

    :raises HistoryError: the header is missing or has another version, or a line is not a valid entry
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.facts = self._read_facts()

    def __iter__(self) -> Iterator[Entry]:
        with self.path.open(encoding="utf-8") as file:
            file.readline()
            for number, line in enumerate(file, start=2):
                if not line.endswith("\n"):
                    return
                try:
                    entry = from_line(line)
                except HistoryError as error:
                    raise HistoryError(f"{self.path}, line {number}: {error}") from None
                yield entry

    def _read_facts(self) -> dict[str, str]:
        with self.path.open(encoding="utf-8") as file:
            line = file.readline()
        try:
            header = json.loads(line)
        except ValueError:
            header = None
        if not isinstance(header, dict) or header.get("format") != FORMAT:
            raise HistoryError(f"{self.path} is no history: its first line is {line[:80]!r}")
        if header.get("version") != VERSION:
            raise HistoryError(f"{self.path} is a history of version {header.get('version')}; this reads {VERSION}")
        return {str(name): str(value) for name, value in dict(header.get("facts", {})).items()}


def faults_of(entries: Iterable[Entry]) -> list[Fault]:
    """Every fault once, with its end where one was written, in the order of their beginnings."""
    faults: dict[tuple[str, str, int], Fault] = {}
    for entry in entries:
        if isinstance(entry, Fault):
            faults[entry.kind, entry.target, entry.began_ns] = entry
    return sorted(faults.values(), key=lambda fault: fault.began_ns)


def to_line(entry: Entry) -> str:
    """The entry as a line of JSON, with its end; what is empty is left out."""
    match entry:
        case Operation():
            return _dump(_operation_to_json(entry))
        case Fault(kind, target, began_ns, ended_ns, detail):
            return _dump(
                {"fault": kind, "target": target, "began_ns": began_ns, "ended_ns": ended_ns, "detail": detail}
            )
        case Revocation():
            return _dump({"revoked": entry.client} | {name: getattr(entry, name) for name in _REVOCATION_FIELDS})
        case ReplicaLog(broker, topic, partition, entries):
            batches = [[batch.base_offset, batch.last_offset, batch.leader_epoch, batch.digest] for batch in entries]
            return _dump({"replica": broker, "topic": topic, "partition": partition, "entries": batches})
        case CompactedLog():
            return _dump({"compacted": entry.broker} | {name: getattr(entry, name) for name in _COMPACTED_FIELDS})
        case Transaction() | CopiesRead() | TransactionsLeft():
            return _dump(copying.to_json(entry))


def from_line(line: str) -> Entry:
    """The entry of a line.

    :raises HistoryError: it is none.
    """
    try:
        value: Any = json.loads(line)
    except ValueError as error:
        raise HistoryError(f"not JSON ({error}): {line[:80]!r}") from None
    try:
        if "kind" in value:
            return _operation_from_json(value)
        if "fault" in value:
            ended_ns = None if value["ended_ns"] is None else int(value["ended_ns"])
            return Fault(
                str(value["fault"]), str(value["target"]), int(value["began_ns"]), ended_ns, str(value["detail"])
            )
        if "revoked" in value:
            partitions, *times = (value[name] for name in _REVOCATION_FIELDS)
            return Revocation(str(value["revoked"]), tuple(map(int, partitions)), *times)
        if "compacted" in value:
            return _compacted_from_json(value)
        if (copied := copying.from_json(value)) is not None:
            return copied
        entries = tuple(LogEntry(int(a), int(b), int(epoch), str(d)) for a, b, epoch, d in value["entries"])
        return ReplicaLog(int(value["replica"]), str(value["topic"]), int(value["partition"]), entries)
    except (KeyError, TypeError, ValueError) as error:
        raise HistoryError(f"no entry ({type(error).__name__}: {error}): {line[:80]!r}") from None


def _dump(value: dict[str, Any]) -> str:
    return json.dumps(value, separators=(",", ":")) + "\n"


def _operation_to_json(operation: Operation) -> dict[str, Any]:
    value: dict[str, Any] = {
        "process": operation.process,
        "client": operation.client,
        "kind": operation.kind,
        "began_ns": operation.began_ns,
        "ended_ns": operation.ended_ns,
        "outcome": operation.outcome,
    }
    if operation.sends:
        value["sends"] = operation.sends
    if operation.polls:
        value["polls"] = operation.polls
    if operation.positions:
        value["positions"] = operation.positions
    if operation.rebalances:
        value["rebalances"] = [[r.revoked, r.assigned, r.polled_before] for r in operation.rebalances]
    if operation.group is not None:
        value["group"] = operation.group
    if operation.error is not None:
        value["error"] = operation.error
    return value


def _operation_from_json(value: dict[str, Any]) -> Operation:
    if value["kind"] not in KINDS or value["outcome"] not in OUTCOMES:
        raise ValueError(f"{value['kind']!r} that ended {value['outcome']!r}")
    if not type(value["process"]) is type(value["began_ns"]) is type(value["ended_ns"]) is int:
        raise ValueError(f"process {value['process']!r} from {value['began_ns']!r} to {value['ended_ns']!r}")
    return Operation(
        value["process"],
        value["client"],
        value["kind"],
        value["began_ns"],
        value["ended_ns"],
        value["outcome"],
        _sends(value["sends"]) if "sends" in value else (),
        _polls(value["polls"]) if "polls" in value else (),
        _positions(value["positions"]) if "positions" in value else (),
        tuple(Rebalance(tuple(r), _positions(a), before) for r, a, before in value.get("rebalances", ())),
        value.get("group"),
        value.get("error"),
    )


def _compacted_from_json(value: dict[str, Any]) -> CompactedLog:
    records = tuple(KeyedRecord(int(o), str(k), None if v is None else str(v)) for o, k, v in value["records"])
    committed = tuple(CommittedOffset(str(group), int(p), int(o)) for group, p, o in value["committed"])
    ends = (int(value["high_watermark"]), int(value["log_end_offset"]))
    return CompactedLog(
        int(value["compacted"]), str(value["topic"]), int(value["partition"]), *ends, records, committed
    )


def _sends(values: list[list[Any]]) -> tuple[Sent, ...]:
    sends = tuple(map(Sent._make, values))
    for partition, value, outcome, offset, _ in sends:
        if not (
            type(partition) is type(value) is int and outcome in OUTCOMES and (offset is None or type(offset) is int)
        ):
            raise ValueError(f"a record sent as {(partition, value, outcome, offset)}")
    return sends


def _polls(values: list[list[Any]]) -> tuple[Polled, ...]:
    if not set(map(type, chain.from_iterable(values))) <= {int}:
        raise ValueError("a record polled that is no three numbers")
    return tuple(map(Polled._make, values))


def _positions(values: list[list[Any]]) -> tuple[Position, ...]:
    return tuple(map(Position._make, values))
