"""The smallest possible coordinator: named counters, which are forgotten when nobody has used them for a while.

It shows what `broker/coordination` needs from a coordinator, and that the package knows nothing of groups.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from klamm.broker.coordination.append_errors import error_of_append
from klamm.broker.coordination.append_queue import Write
from klamm.broker.coordination.batches import Producer
from klamm.broker.coordination.coordinator import Coordinator
from klamm.broker.coordination.effects import Append, Effects, Reply, StateRecord, Ticket, Token
from klamm.broker.coordination.ledger import StateBudget
from klamm.broker.coordination.replay import LogRecord, TransactionalRecord, TransactionalReplay
from klamm.broker.coordination.shard import Entry, Shard, ShardContext
from klamm.broker.coordination.state_log import StateLog
from klamm.broker.coordination.state_topic import StateTopicConfig
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset, TopicId
from klamm.proto.records.transaction_marker import TransactionMarker

COUNTERS_TOPIC: Final = StateTopicConfig(
    name="__transaction_state",  # the internal topic that groups do not use
    partition_count=4,
    replication_factor=1,
    configs={"cleanup.policy": "compact"},
)
IDLE_MS: Final = 60_000
_VALUE: Final = struct.Struct(">q")


@dataclass(frozen=True)
class Counted:
    error: ErrorCode
    value: int = 0


def record(name: str, value: int | None) -> StateRecord:
    return StateRecord(name.encode(), None if value is None else _VALUE.pack(value))


class Counter:
    """The state machine of one name. The value None means that the counter is not in the log."""

    def __init__(self, name: str, value: int | None, now_ms: int) -> None:
        self.name = name
        self.value = value
        self._idle_at_ms = now_ms + IDLE_MS
        self._pending: dict[Token, tuple[int | None, Ticket | None]] = {}
        self._tokens = 0

    @property
    def is_gone(self) -> bool:
        return self.value is None and not self._pending

    def add(self, amount: int, ticket: Ticket, now_ms: int) -> Effects:
        self._idle_at_ms = now_ms + IDLE_MS
        return self._write((self.value or 0) + amount, ticket)

    def _write(self, value: int | None, ticket: Ticket | None) -> Effects:
        self._tokens += 1
        self._pending[Token(self._tokens)] = value, ticket
        return [Append(Token(self._tokens), (record(self.name, value),))]

    def next_deadline_ms(self) -> int:
        return self._idle_at_ms

    def tick(self, now_ms: int) -> Effects:
        return self._write(None, None) if self.value is not None and now_ms >= self._idle_at_ms else []

    def appended(self, token: Token) -> None:
        self.value, _ = self._pending[token]

    def committed(self, token: Token, now_ms: int) -> Effects:
        value, ticket = self._pending.pop(token)
        return [] if ticket is None else [Reply(ticket, Counted(ErrorCode.NONE, value or 0))]

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        _, ticket = self._pending.pop(token)
        return [] if ticket is None else [Reply(ticket, Counted(error_of_append(error)))]

    def forget_ticket(self, ticket: Ticket) -> None:
        """Does nothing: the amount is added anyway."""


class CounterReplay(TransactionalReplay):
    def __init__(self) -> None:
        self.values: dict[str, int] = {}
        self._undecided: dict[int, list[LogRecord]] = {}  # by producer id

    def __str__(self) -> str:
        return f"undecided={len(self._undecided)}"

    def replay(self, record: LogRecord) -> None:
        if isinstance(record, TransactionalRecord):
            self._undecided.setdefault(record.producer_id, []).append(record)
        else:
            self._count(record)

    def end_transaction(self, marker: TransactionMarker) -> None:
        for record in self._undecided.pop(marker.producer_id, ()):
            if marker.commits:
                self._count(record)

    def _count(self, record: LogRecord) -> None:
        self.values.pop(record.key.decode(), None)
        if record.value is not None:
            (self.values[record.key.decode()],) = _VALUE.unpack(record.value)


class CounterShard(Shard[Counter]):
    def new_replay(self) -> CounterReplay:
        return CounterReplay()

    def take_over(self, replay: CounterReplay) -> Iterator[None]:
        for name, value in replay.values.items():
            self.add(name, Counter(name, value, self.clock.monotonic_ms()))
            yield

    def decided(self, entry: Entry[Counter]) -> None:
        if entry.machine.is_gone:
            self.remove(entry)


class CounterCoordinator(Coordinator[CounterShard]):
    def __init__(self, **named: Any) -> None:
        super().__init__(topic=COUNTERS_TOPIC, too_long=ErrorCode.INVALID_REQUEST, **named)
        self._context = ShardContext(
            clock=named["clock"],
            timer=self._timer,
            guard=self._guard,
            append_timeout_ms=1_000,
            read_bytes=1_024,
            ids=StateBudget("counters", 100_000),
            memory=StateBudget("counter_state", 2**30),
        )

    def _new_shard(self, log: StateLog, topic_id: TopicId) -> CounterShard:
        return CounterShard(log, topic_id, self._context)

    async def add(self, name: str, amount: int) -> Counted:
        """Adds an amount, and returns the new value."""
        shard = self._shard(name)
        if isinstance(shard, ErrorCode):
            return Counted(shard)
        entry = shard.entries.get(name) or shard.add(name, Counter(name, None, shard.clock.monotonic_ms()))
        counter = entry.machine
        return await shard.ask(entry, counter, lambda ticket, now_ms: counter.add(amount, ticket, now_ms), Counted)

    def value(self, name: str) -> Counted:
        shard = self._shard(name)
        if isinstance(shard, ErrorCode):
            return Counted(shard)
        entry = shard.entries.get(name)
        return Counted(ErrorCode.NONE, 0 if entry is None else entry.machine.value or 0)

    async def write(self, name: str, value: int, producer: Producer) -> ErrorCode:
        """Writes a value in a producer's transaction. It only counts once the log is loaded again."""
        shard = self._shard(name)
        if isinstance(shard, ErrorCode):
            return shard
        ticket, future = shard.waiters.begin(lambda error: error)

        def appended(end_offset: Offset) -> None: ...

        def done(error: ErrorCode, in_log: bool) -> None:
            shard.waiters.respond(ticket, error)

        shard.queue.soon(Write((record(name, value),), appended, done, producer))
        try:
            error: ErrorCode = await future
        finally:
            shard.waiters.end(ticket)
        return error
