"""A shard coordinates all keys in one partition of a state topic, for one leader epoch of this broker.

    from        to          when
    LOADING     ACTIVE      the whole log is read, and every in-sync replica has what was read
    LOADING     CLOSED      the leadership is over
    ACTIVE      CLOSED      the leadership is over: every waiting request gets NOT_COORDINATOR, at once

While the shard is LOADING, `check` returns COORDINATOR_LOAD_IN_PROGRESS. Each key has a state machine that decides what
to do (`effects.py`), and the shard carries out these effects in order. No change spans an await, and the state is
checked again after each await. Each coordinator subclasses `Shard` to define its keys and their state machines.
"""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, cast, override

from ...base.background import start_awaited
from ...base.clock import Clock
from ...proto.errors import ErrorCode
from ...proto.identifiers import Offset, TopicId
from ..replication.deadline_timer import DeadlineTimer
from ..replication.purgatory import Waiting
from .append_queue import AppendQueue, Write
from .effects import Append, Effects, Reply, StateMachine, Ticket
from .ledger import PARSED_FACTOR, RECORD_BYTES, Ledger, StateBudget, account_of
from .replay import Replay
from .state_log import StateLog
from .waiters import Waiters

logger = logging.getLogger(__name__)


_LOADED_AT_ONCE: Final = 2
"""How many shards read their logs at once. Each takes time from the event loop, but with only one at a time, a long log
would block all others.
"""


class ShardState(Enum):
    LOADING = "loading"
    ACTIVE = "active"
    CLOSED = "closed"


class Entry[M: StateMachine](Waiting):
    """One key of a shard. In the timer it stands for the next deadline of its state machine."""

    __slots__ = ("account", "deadline_ms", "key", "last_end_offset", "machine", "shard", "user")

    def __init__(self, shard: Shard[M], key: str, machine: M) -> None:
        super().__init__()
        self.shard = shard
        self.key = key
        self.machine = machine
        self.deadline_ms: int | None = None  # as the timer knows it
        self.last_end_offset = Offset(0)  # of the last batch that the state machine appended
        self.account = ""  # what the state machine adds counts for this account (`ledger.py`)
        self.user = ""  # the account's user; not known after a load


@dataclass(slots=True, kw_only=True)
class ShardContext:
    """What all shards of one coordinator share. A coordinator may subclass it."""

    clock: Clock
    timer: DeadlineTimer[Entry[Any]]
    guard: Callable[[Callable[[], None]], None]  # runs a callback, and treats an exception as fatal
    append_timeout_ms: int  # how long an append waits for the in-sync replicas
    read_bytes: int  # roughly how much of a log is read at a time
    ids: StateBudget  # counts the entries of all shards
    memory: StateBudget  # counts the estimated memory of the state in all shards
    loading: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_LOADED_AT_ONCE))


class Shard[M: StateMachine](ABC):
    """Keeps the state machines of one partition and carries out their effects. Use it on one event loop only."""

    refusal = ErrorCode.NONE
    """The error for an append that exceeds its user's budget. With NONE, the coordinator must check that itself."""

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

    @override
    def __str__(self) -> str:
        return str(self.log)

    # --- methods for subclasses to override ---

    @abstractmethod
    def new_replay(self) -> Replay:
        """Returns an empty replay, into which the loader reads the log."""

    @abstractmethod
    def take_over(self, replay: Any) -> Iterable[object]:
        """Fills the shard from the finished replay, one step per iteration. All its records are committed by now."""

    @staticmethod
    def value_factor(key: bytes) -> int:
        """Returns how many bytes of memory each byte of a record's value needs, given the record's key."""
        return PARSED_FACTOR

    def activated(self) -> None:
        """Runs when the shard has just become ACTIVE."""

    def decided(self, entry: Entry[M]) -> None:
        """Runs when the effects of a decision have been carried out."""

    def replaced(self, entry: Entry[M], before: M) -> None:
        """Runs when another state machine has taken the place of `before` in the entry."""

    # --- lifecycle ---

    def find_accounts(self) -> Iterable[None]:
        """Assigns each loaded key to the account of the user who wrote its last record, one key per iteration."""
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
        """Returns NONE if the shard may respond now. Call it again after each await (rule 11)."""
        if self.state is ShardState.LOADING:
            return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        if self.state is ShardState.CLOSED or not self.log.leads():
            return ErrorCode.NOT_COORDINATOR
        return ErrorCode.NONE

    # --- entries ---

    def has_room_for(self, key: str, user: str) -> bool:
        """Returns True if the user's budgets allow a new key. The budget reports a refusal."""
        account = account_of(user)
        context = self.context
        return context.ids.allows(account, 1, user) and context.memory.allows(
            account, RECORD_BYTES + 2 * len(key), user
        )

    def act_for(self, entry: Entry[M], user: str) -> None:
        """Charges the entry's future growth to this user, even if a timer or another broker causes it."""
        if user:
            entry.user = user
            entry.account = account_of(user)

    def add(self, key: str, machine: M, user: str = "") -> Entry[M]:
        """Adds a new key without checking the user's budget."""
        entry = self.entries[key] = Entry(self, key, machine)
        entry.account = self._loaded_accounts.get(key, "")
        self.act_for(entry, user)
        self.context.ids.charge(entry, entry.account, 1)
        return entry

    def holds(self, entry: Entry[M]) -> bool:
        """Returns False once the entry has been removed, even if its key was added again."""
        return self.entries.get(entry.key) is entry

    def remove(self, entry: Entry[M]) -> None:
        """Removes an entry, because its key is gone from the log too or the shard is closed."""
        if self.holds(entry):
            del self.entries[entry.key]
            self.context.ids.release(entry)
            self.context.timer.discard(entry)

    # --- requests and effects ---

    async def ask[A](
        self, entry: Entry[M], machine: M, begin: Callable[[Ticket, int], Effects], refuse: Callable[[ErrorCode], A]
    ) -> A:
        """Passes a request to `machine`, and waits for the response.

        `machine` is either the entry's state machine, or a new one that replaces it with its first append.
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
        """Carries out a state machine's effects in order, and then schedules its next deadline."""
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
        """Returns NONE once every in-sync replica has the log up to `end_offset`. Reads wait for this first."""
        if self.log.high_watermark() >= end_offset:
            return self.check()
        return await self.outcome_of(self.log.committed(Offset(end_offset), self.context.append_timeout_ms))

    async def outcome_of(self, work: Awaitable[ErrorCode]) -> ErrorCode:
        """Waits for an operation on the log and returns its result, or NOT_COORDINATOR as soon as the shard closes.

        NONE also means that `check` has just passed, so the caller need not repeat it.
        """
        ticket, future = self.waiters.begin(lambda error: error)
        waiting = start_awaited(work)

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
        """Sets the timer to the entry's next deadline.

        If the deadline has moved later, the timer stays as it is, and `tick` sets it again when it fires.
        """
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
        """Handles an entry whose deadline has passed."""
        entry.deadline_ms = None
        if self.state is ShardState.ACTIVE:
            self.carry_out(entry, entry.machine, entry.machine.tick(self.clock.monotonic_ms()))
