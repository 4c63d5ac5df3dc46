"""The coordinator of all keys of one partition of a state topic, for one leader epoch of this broker.

    from        to          when
    LOADING     ACTIVE      the whole log is read, and every replica in sync has what was read
    LOADING     CLOSED      the leadership is over
    ACTIVE      CLOSED      the leadership is over: every waiting request gets NOT_COORDINATOR, at once

While LOADING, `check` answers COORDINATOR_LOAD_IN_PROGRESS. The state machines of the shard decide (`effects.py`), and
the shard acts. Effects are carried out in order, nothing is changed across an await, and after an await the state is
checked again. Each coordinator subclasses the shard to define its keys and their state machines.
"""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, Generic, TypeVar, cast

from ...cluster.clock import Clock
from ...proto.errors import ErrorCode
from ...proto.identifiers import Offset, TopicId
from ..replication.deadline_timer import DeadlineTimer
from .append_queue import AppendQueue, Write
from .effects import Append, Effects, Reply, StateMachine, Ticket
from .entry import Entry
from .ledger import PARSED_FACTOR, RECORD_BYTES, Ledger, StateBudget, account_of
from .replay import Replay
from .state_log import StateLog
from .waiters import Waiters

logger = logging.getLogger(__name__)

A = TypeVar("A")
M = TypeVar("M", bound=StateMachine)

_LOADED_AT_ONCE: Final = 2
"""Each load takes part of every time slice. With two, one long log does not hold up all others."""


class ShardState(Enum):
    LOADING = "loading"
    ACTIVE = "active"
    CLOSED = "closed"


@dataclass(slots=True, kw_only=True)
class ShardContext:
    """What all shards of one coordinator share. A coordinator may derive its own from it."""

    clock: Clock
    timer: DeadlineTimer[Entry[Any]]
    guard: Callable[[Callable[[], None]], None]  # runs what the event loop calls; a failure is fatal
    append_timeout_ms: int  # how long an append waits for the replicas in sync
    read_bytes: int  # about how much of a log is read at a time
    ids: StateBudget  # counts the entries of all shards
    memory: StateBudget  # counts the bytes that their records stand for
    loading: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_LOADED_AT_ONCE))


class Shard(ABC, Generic[M]):
    """Keeps the state machines of one partition and carries out their effects. Lives on one event loop."""

    refusal = ErrorCode.NONE
    """The error for an append that exceeds its user's share. With NONE, the coordinator must check requests itself."""

    def __init__(self, log: StateLog, topic_id: TopicId, context: ShardContext) -> None:
        self.log = log
        self.topic_id = topic_id
        self.context = context
        self.clock = context.clock
        self.state = ShardState.LOADING
        self.entries: dict[str, Entry[M]] = {}
        self.waiters = Waiters()
        self.ledger = Ledger(context.memory, self.value_factor)
        self.queue = AppendQueue(log, context.append_timeout_ms, context.guard, self.ledger)
        self._loaded_accounts: dict[str, str] = {}  # by key, until the shard is active

    def __str__(self) -> str:
        return str(self.log)

    # --- what the user adds ---

    @abstractmethod
    def new_replay(self) -> Replay:
        """Returns an empty replay, into which the loader reads the log."""

    @abstractmethod
    def take_over(self, replay: Any) -> Iterable[object]:
        """Fills the shard with what a replay of `new_replay` has found, in steps: every replica in sync has it now."""

    @staticmethod
    def value_factor(key: bytes) -> int:
        """Returns the memory that each byte takes in the value of a record with this key."""
        return PARSED_FACTOR

    def activated(self) -> None:
        """Runs when the shard has just become ACTIVE."""

    def decided(self, entry: Entry[M]) -> None:
        """Runs when the effects of a decision have been carried out."""

    def replaced(self, entry: Entry[M], before: M) -> None:
        """Runs when another state machine has taken the place of `before` in the entry."""

    # --- life ---

    def find_accounts(self) -> Iterable[None]:
        """Finds out, in steps, for whom each loaded key counts: the user who wrote its last record."""
        for key, account in self.ledger.accounts():
            self._loaded_accounts[key] = account
            yield None

    def activate(self) -> None:
        """Begins to serve, once the log is loaded and the shard is filled."""
        self._loaded_accounts.clear()
        self.ledger.open()
        if self.entries:
            self.context.ids.restore_reserve()
            self.context.memory.restore_reserve()
        self.state = ShardState.ACTIVE
        self.activated()
        for entry in tuple(self.entries.values()):
            self.schedule(entry)

    def close(self) -> None:
        """Stops serving, because the leadership is over or the broker stops."""
        if self.state is ShardState.CLOSED:
            return
        self.state = ShardState.CLOSED
        self.waiters.refuse_all(ErrorCode.NOT_COORDINATOR)
        for entry in tuple(self.entries.values()):
            self.remove(entry)
        self.ledger.close()

    @property
    def closed(self) -> bool:
        return self.state is ShardState.CLOSED

    def check(self) -> ErrorCode:
        """Returns NONE if the shard may answer now. To be asked again after each await (rule 11)."""
        if self.state is ShardState.LOADING:
            return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        if self.state is ShardState.CLOSED or not self.log.leads():
            return ErrorCode.NOT_COORDINATOR
        return ErrorCode.NONE

    # --- entries ---

    def has_room_for(self, key: str, user: str) -> bool:
        """Returns True if the user's share allows a new key. A refusal is reported."""
        account = account_of(user)
        context = self.context
        return context.ids.allows(account, 1, user) and context.memory.allows(
            account, RECORD_BYTES + 2 * len(key), user
        )

    def act_for(self, entry: Entry[M], user: str) -> None:
        """Charges what the entry adds from now on to this user, including what timers and other brokers cause."""
        if user:
            entry.user = user
            entry.account = account_of(user)

    def add(self, key: str, machine: M, user: str = "") -> Entry[M]:
        """Enters a key that is not there yet, whether or not the user has room for it."""
        entry = self.entries[key] = Entry(self, key, machine)
        entry.account = self._loaded_accounts.get(key, "")
        self.act_for(entry, user)
        self.context.ids.charge(entry, entry.account, 1)
        return entry

    def holds(self, entry: Entry[M]) -> bool:
        """Returns False once the entry was removed, even if its key has come back."""
        return self.entries.get(entry.key) is entry

    def remove(self, entry: Entry[M]) -> None:
        """Removes an entry, because its key is gone from the log too or the shard is closed."""
        if self.holds(entry):
            del self.entries[entry.key]
            self.context.ids.release(entry)
            self.context.timer.discard(entry)

    # --- requests and effects ---

    async def ask(
        self, entry: Entry[M], machine: M, begin: Callable[[Ticket, int], Effects], refuse: Callable[[ErrorCode], A]
    ) -> A:
        """Passes a request to `machine`, and waits for the answer.

        `machine` is that of the entry, or one that takes its place with its first append.
        """
        ticket, future = self.waiters.begin(refuse)
        try:
            self.carry_out(entry, machine, begin(ticket, self.clock.monotonic_ms()))
            result: A = await future
            return result
        except asyncio.CancelledError:
            if not self.closed:
                machine.forget_ticket(ticket)
                self.schedule(entry)
            raise
        finally:
            self.waiters.end(ticket)

    def carry_out(self, entry: Entry[M], machine: M, effects: Effects) -> None:
        """Does what a state machine decided, in its order; then sees to its next deadline."""
        for effect in effects:
            if isinstance(effect, Reply):
                self.waiters.respond(effect.ticket, effect.response)
            else:
                self._append(entry, machine, effect)
        self.decided(entry)
        self.schedule(entry)

    def _append(self, entry: Entry[M], machine: M, effect: Append) -> None:
        def appended(end_offset: Offset) -> None:
            entry.last_end_offset = end_offset
            before = entry.machine
            entry.machine = machine if effect.successor is None else cast(M, effect.successor)
            machine.appended(effect.token)
            if entry.machine is not before:
                self.replaced(entry, before)
                self.schedule(entry)

        def done(error: ErrorCode, in_log: bool) -> None:
            if self.closed:
                return
            now_ms = self.clock.monotonic_ms()
            if error is ErrorCode.NONE and self.log.leads():
                effects = machine.committed(effect.token, now_ms)
            else:
                failure = ErrorCode.NOT_LEADER_OR_FOLLOWER if error is ErrorCode.NONE else error
                logger.info("state_append_failed partition=%s key=%s error=%s", self, entry.key, failure.name)
                effects = machine.failed(effect.token, failure, now_ms)
            self.carry_out(entry, machine, effects)

        self.queue.now(Write(effect.records, appended, done, None, entry.account, entry.user, self.refusal))

    async def committed_through(self, end_offset: int) -> ErrorCode:
        """Returns NONE once every replica in sync has the log before `end_offset`. This is the read barrier."""
        if self.log.high_watermark() >= end_offset:
            return self.check()
        return await self.outcome_of(self.log.committed(Offset(end_offset), self.context.append_timeout_ms))

    async def outcome_of(self, work: Awaitable[ErrorCode]) -> ErrorCode:
        """Returns the outcome of a call of the log, or NOT_COORDINATOR as soon as the leadership is over.

        NONE means that the shard may go on at once.
        """
        ticket, future = self.waiters.begin(lambda error: error)
        waiting = asyncio.ensure_future(work)

        def decided(done: asyncio.Future[ErrorCode]) -> None:
            if not done.cancelled():
                self.waiters.respond(ticket, done.result())

        waiting.add_done_callback(decided)
        try:
            error: ErrorCode = await future
        finally:
            self.waiters.end(ticket)
            waiting.cancel()
        return self.check() if error is ErrorCode.NONE else error

    # --- time ---

    def schedule(self, entry: Entry[M]) -> None:
        """Enters the next deadline in the timer. One that was put off is noticed when the old one comes."""
        deadline_ms = entry.machine.next_deadline_ms()
        if deadline_ms is None or (entry.deadline_ms is not None and entry.deadline_ms <= deadline_ms):
            return
        if self.state is not ShardState.ACTIVE or not self.holds(entry):
            return
        timer = self.context.timer
        timer.discard(entry)
        entry.deadline_ms = deadline_ms
        timer.add(entry, max(deadline_ms - self.clock.monotonic_ms(), 0))

    def tick(self, entry: Entry[M]) -> None:
        """Handles a deadline of the entry that has come."""
        entry.deadline_ms = None
        if self.state is ShardState.ACTIVE:
            self.carry_out(entry, entry.machine, entry.machine.tick(self.clock.monotonic_ms()))
