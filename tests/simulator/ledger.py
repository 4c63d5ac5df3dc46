"""The ledger of a run: what the cluster answered to its clients. The oracles judge the cluster by it alone.

Values are unique over the run. A send is `sent` before it leaves, and then `acked`, or `failed` if it certainly did not
happen. A send that is neither may have happened. The same holds for the end of a transaction: it is `asked` for, and
may then be `confirmed`. Times are the loop's, in seconds.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from simulator.machine.loop import SimulatedLoop


class Place(NamedTuple):
    """The partition of a record. Clients that know the topic's id use it, because a topic's name can be reused."""

    topic: str
    partition: int


@dataclass(slots=True)
class Send:
    """One record that a client passed to its library."""

    producer: str
    place: Place
    value: bytes | None  # None: a tombstone; all others are unique in the run
    key: bytes | None
    strong: bool  # idempotent and acks=all: an acked record must be there exactly once, permanently
    sent_s: float
    incarnation: int = 0  # how many earlier topics had this name
    acked_s: float | None = None
    offset: int | None = None
    failed: str | None = None
    transaction: Transaction | None = None


@dataclass(slots=True)
class Transaction:
    """One transaction of a client. Its offsets have `name` as their metadata, by which they are found in the log."""

    name: str  # unique in the run
    transactional_id: str
    began_s: float
    sends: list[Send] = field(default_factory=list)
    offsets: dict[Place, int] = field(default_factory=dict)  # whose commit in this transaction was acked
    asked: bool | None = None  # True: the client asked for a commit, False: for an abort
    asked_s: float | None = None
    confirmed: bool | None = None  # True: the client was told that it is committed, False: that it is aborted


class Poll(NamedTuple):
    """One record that a consumer received. Polls are in the order of reading."""

    consumer: str
    place: Place
    incarnation: int
    offset: int
    value: bytes | None
    key: bytes | None
    at_s: float
    read_committed: bool = False


class Commit(NamedTuple):
    """Offsets whose commit was acked to a group."""

    group: str
    consumer: str
    offsets: Mapping[Place, int]
    began_s: float
    acked_s: float


class Owned(NamedTuple):
    """The partitions that a group member owns from now on, as its library reported them."""

    group: str
    consumer: str
    generation: int  # -1 if the library does not report it
    places: frozenset[Place]
    at_s: float


@dataclass(slots=True)
class Ledger:
    """All entries, in the order in which they happened."""

    loop: SimulatedLoop
    sends: list[Send] = field(default_factory=list)
    polls: list[Poll] = field(default_factory=list)
    commits: list[Commit] = field(default_factory=list)
    owned: list[Owned] = field(default_factory=list)
    incarnations: dict[str, int] = field(default_factory=dict)  # how often each topic name was reused
    unclean: dict[Place, float] = field(default_factory=dict)  # when an unclean election was requested
    chosen: dict[Place, int] = field(default_factory=dict)  # the leader that the operator has named to end a conflict
    transactions: list[Transaction] = field(default_factory=list)

    def sent(
        self, producer: str, place: Place, value: bytes | None, key: bytes | None = None, *, strong: bool = True
    ) -> Send:
        """Call this before the record is sent."""
        incarnation = self.incarnations.get(place.topic, 0)
        send = Send(producer, place, value, key, strong, self.loop.time(), incarnation)
        self.sends.append(send)
        return send

    def acked(self, send: Send, partition: int, offset: int) -> None:
        """The library reported an ack. It may have chosen the partition itself."""
        send.place = Place(send.place.topic, partition)
        send.offset = offset if offset >= 0 else None  # written, but the library does not know the offset
        send.acked_s = self.loop.time()

    def failed(self, send: Send, reason: str) -> None:
        """The library reported that the record was certainly not written."""
        send.failed = reason

    def begins(self, transactional_id: str) -> Transaction:
        """A client begins a transaction."""
        name = f"{transactional_id}#{len(self.transactions)}"
        transaction = Transaction(name, transactional_id, self.loop.time())
        self.transactions.append(transaction)
        return transaction

    def sent_in(self, transaction: Transaction, producer: str, place: Place, value: bytes, key: bytes | None) -> Send:
        """As `sent`, in a transaction."""
        send = self.sent(producer, place, value, key)
        send.transaction = transaction
        transaction.sends.append(send)
        return send

    def asks(self, transaction: Transaction, *, commits: bool) -> None:
        """Call this before the client asks for the end of a transaction."""
        transaction.asked, transaction.asked_s = commits, self.loop.time()

    def polled(
        self,
        consumer: str,
        place: Place,
        offset: int,
        value: bytes | None,
        key: bytes | None = None,
        *,
        read_committed: bool = False,
    ) -> None:
        incarnation = self.incarnations.get(place.topic, 0)
        self.polls.append(Poll(consumer, place, incarnation, offset, value, key, self.loop.time(), read_committed))

    def committed(self, group: str, consumer: str, offsets: Mapping[Place, int], began_s: float) -> None:
        self.commits.append(Commit(group, consumer, dict(offsets), began_s, self.loop.time()))

    def owns(self, group: str, consumer: str, places: frozenset[Place], generation: int = -1) -> None:
        self.owned.append(Owned(group, consumer, generation, places, self.loop.time()))

    @property
    def acked_count(self) -> int:
        return sum(send.acked_s is not None for send in self.sends)
