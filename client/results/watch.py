"""Keeps a consumer from committing a record whose results are not stored (rules 2 and 4)."""

import asyncio
import math
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple, Protocol

from ...proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError
from ...proto.identifiers import TopicPartition
from .accounts import Count, Failure, continued, lock
from .ledger import Ledger
from .owners import Owner, Task, Watches, acting_owner, has_failed, including, owner_of_context

_FIRST_PAUSE_S: Final = 0.001
_PAUSE_S_MAX: Final = 0.05
_DUE_OWNERS_MAX: Final = 1000
"""A consumer that nobody reads keeps the failures of this many tasks apart. After that, no `flush` can settle them."""

type Pending = Callable[[], bool]
"""Returns True while something has no outcome."""


class ResultSource(Protocol):
    """The part of a producer that commits wait for. Its methods can be called from any thread."""

    @property
    def ledger(self) -> Ledger:
        """Its failures."""

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop that sends its records."""

    def pending_results(self, watch: ResultWatch, *, is_urgent: bool) -> Pending | None:
        """Returns the test for this consumer's results so far, or None if all of them have an outcome.

        If `is_urgent`, its batches do not linger for as long as the caller keeps the result.
        """

    def end_runs(self) -> None:
        """Makes the next record of each batch look at its owner again, which has another consumer now."""

    def waiting_watches(self) -> Iterable[ResultWatch]:
        """Returns the consumers that have results without an outcome."""


class Reading(Protocol):
    """The part of a consumer that its watch needs. Its methods can be called from any thread."""

    def has_uncommitted(self) -> bool:
        """Returns True if it has handed out records that it will commit by itself."""

    def progress(self) -> Mapping[TopicPartition, int]:
        """Returns where the records end that the program has finished since the last commit."""

    def read_at_s(self, task: Task | None) -> float:
        """Returns when this task has got the records that it works on."""

    def wake_reader(self) -> None:
        """Makes the next step of each loop a real read."""


sources: Final[dict[ResultSource, None]] = {}
"""The open producers of this process."""


class _Lost(NamedTuple):
    """The failed results of one owner that the program has not been told of, by producer and class of error."""

    counts: dict[tuple[Ledger, type], Count]
    since_s: float

    @property
    def first(self) -> Failure | None:
        return next((count.first for count in self.counts.values() if count.records), None)


class _Told(NamedTuple):
    """The program has got the error of a finished record's result. If that ends it, the record must be read again."""

    error: KafkaError
    at_s: float


class ResultWatch:
    """What one consumer knows about the results of its uncommitted records. Any thread can use it."""

    def __init__(self, reading: Reading, patience_s: float) -> None:
        """Creates a watch. A task has `patience_s` to ask for a failure, or to read on after it."""
        self._reading: Reading | None = reading
        self._patience_s = patience_s
        self._loss: str | None = None
        self._failure_count = 0
        self._failed: dict[Owner, _Lost] = {}
        self._tidy_at = _DUE_OWNERS_MAX
        self._told: dict[Task | None, _Told] = {}  # by the task that must read on; None if any read will do
        # In a service, the errors of records that were sent after this time concern only the running call.
        self._call_began_s: float | None = None

    @property
    def is_closed(self) -> bool:
        return self._reading is None

    @property
    def has_service(self) -> bool:
        return self._call_began_s is not None

    def close(self) -> None:
        """Stops watching, and frees the consumer, because owners can keep this object for much longer."""
        with lock:
            self._reading = None
            self._failed = {}
            self._told = {}

    def progress(self) -> Mapping[TopicPartition, int]:
        """Returns `Reading.progress`."""
        reading = self._reading
        return {} if reading is None else reading.progress()

    # --- what producers report ------------------------------------------------------------------------------------

    def count_for(self, owner: Owner, ledger: Ledger, failure: Failure) -> Count | None:
        """Returns where a failed result is counted, or None if nothing is left to commit. Needs the lock."""
        if not self._wake_if_concerned():
            return None
        self._failure_count += 1
        if len(self._failed) > self._tidy_at:
            self._tidy()
        lost = self._failed.get(owner)
        if lost is None or lost.first is None:
            lost = self._failed[owner] = _Lost({}, time.monotonic())
        key = ledger, type(failure.error)
        lost.counts[key] = continued(lost.counts.get(key), failure)
        return lost.counts[key]

    def note_loss(self, reason: str) -> None:
        """Notes that results are lost for good."""
        if self._wake_if_concerned():
            self._loss = self._loss or reason

    def settle(self, owner: Owner, ledger: Ledger, caller: Owner) -> list[tuple[Failure, int]]:
        """Notes that the caller's `flush` or `close` raises an owner's lost results. Returns them. Needs the lock."""
        counts = self._failed[owner].counts if owner in self._failed else {}
        settled = [counts.pop(key) for key in list(counts) if key[0] is ledger]
        lost = [(count.first, count.records) for count in settled if count.records]
        for failure, _ in lost:
            if self._call_began_s is None or failure.sent_s <= self._call_began_s:
                self._note_told(caller, failure)
        return lost

    def note_future_error(self, caller: Owner | None, failure: Failure) -> None:
        """Notes that a result's future raises its error. That of a record in progress holds back only that record."""
        reading = self._reading
        began_s = self._call_began_s
        if began_s is None and reading is not None:
            began_s = reading.read_at_s(None if caller is None else caller.task)
        if began_s is not None and failure.sent_s <= began_s:
            self._note_told(caller, failure)

    def failed_owners(self) -> list[Owner]:
        """Returns all owners with failures. Needs the lock."""
        return list(self._failed)

    def due_owners(self, caller: Owner | None) -> list[Owner]:
        """Returns the owners with unreported failures, except others that may still ask for them. Needs the lock."""
        overdue_before_s = time.monotonic() - self._patience_s
        self._failed = {owner: lost for owner, lost in self._failed.items() if lost.first is not None}
        return [
            owner
            for owner, lost in self._failed.items()
            if owner is caller or not owner.may_ask or lost.since_s < overdue_before_s
        ]

    def _note_told(self, caller: Owner | None, failure: Failure) -> None:
        with lock:
            if self._wake_if_concerned():
                task = caller.task if caller is not None and self in caller.reads else None
                self._told[task] = _Told(failure.error, time.monotonic())

    def _wake_if_concerned(self) -> bool:
        reading = self._reading
        if reading is None or not reading.has_uncommitted():
            return False
        reading.wake_reader()
        return True

    def _tidy(self) -> None:
        due = self.due_owners(None)
        if len(due) > _DUE_OWNERS_MAX:
            self._loss = self._loss or f"records of over {_DUE_OWNERS_MAX} tasks have failed since its last read"
            self._failed = {}
        self._tidy_at = max(_DUE_OWNERS_MAX, 2 * len(self._failed))

    # --- what the consumer does -----------------------------------------------------------------------------------

    def note_reader(self) -> None:
        """Notes that the calling thread or task reads."""
        owner = acting_owner()
        if self not in owner.reads:
            owner.adopt(self)
            owner.reads = including(owner.reads, self)
            for source in sources.copy():
                source.end_runs()
                opener = source.ledger.opener
                if opener.is_calling:
                    opener.watches = including(opener.watches, self)

    def check_read(self) -> None:
        """Checks that the caller may read on, which shows that it has handled the errors that it has got.

        :raises IllegalStateError: a result is lost, and the program does not know
        """
        self._check_loss()
        if self._failed or self._told:
            caller = owner_of_context()
            with lock:
                for owner in self.due_owners(caller):
                    _raise_if_lost(self._failed[owner])
                self._read_on(None if caller is None else caller.task)

    def go_on(self) -> KafkaError | None:
        """Lets commits pass the results whose errors the program has got. Returns one of these errors."""
        if not self._told:
            return None
        with lock:
            told = self._told
            self._told = {}
        return next((entry.error for entry in told.values()), None)

    def end_of_call(self) -> None:
        """Notes that a serial service is between two calls of its handler. That counts as reading on."""
        self._call_began_s = time.monotonic()
        self.go_on()

    def mark_service(self, *, is_running: bool) -> None:
        """Notes that a service begins or ends. With concurrency, each call is a task with only its own records."""
        self._call_began_s = -math.inf if is_running else None

    async def wait(self, timeout_ms: float, *, is_urgent: bool, is_wanted: Callable[[], bool] = lambda: True) -> None:
        """Waits until a commit may pass the records that are finished now, or until `is_wanted` returns False.

        :raises IllegalStateError: nothing may be committed now
        :raises KafkaTimeoutError: a result has no outcome yet
        """
        caller = owner_of_context()
        failure_count = self._failure_count
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await _while_any(self._pending(is_urgent=is_urgent), is_wanted)
                await _while_any([lambda: self._may_be_asked(caller)], is_wanted)
                if failure_count != self._failure_count:  # the program may have sent that result elsewhere
                    await _while_any(self._pending(is_urgent=is_urgent), is_wanted)
        except TimeoutError:
            raise KafkaTimeoutError(
                "commit: results of this consumer's records have no outcome yet, or are in a transaction that is still "
                "open; to commit records with their results, use `with producer.transaction(consumer):`"
            ) from None
        if is_wanted():
            self._check_commit()

    def _pending(self, *, is_urgent: bool) -> list[Pending | None]:
        for source in sources.copy():
            if source.loop.is_closed():
                abandon(source)
        self._check_loss()
        return [source.pending_results(self, is_urgent=is_urgent) for source in sources.copy()]

    def _may_be_asked(self, caller: Owner | None) -> bool:
        """Returns True if there are unreported failures, but all belong to others that may still ask for them."""
        if not self._failed:
            return False
        with lock:
            return not self.due_owners(caller) and bool(self._failed)

    def _check_commit(self) -> None:
        self._check_loss()
        with lock:
            for lost in self._failed.values():
                _raise_if_lost(lost)
            for told in self._told.values():
                raise IllegalStateError(
                    "nothing is committed, because the program has got the error of a result, and has not read since; "
                    "if it has handled that error, call commit()"
                ) from told.error

    def _read_on(self, reader: Task | None) -> None:
        overdue_before_s = time.monotonic() - self._patience_s
        for task, told in list(self._told.items()):
            if task is not None and task.done() and has_failed(task):
                raise _stop("a task has failed after it had got the error of a result") from told.error
            if task is None or task is reader or task.done() or told.at_s < overdue_before_s:
                del self._told[task]

    def _check_loss(self) -> None:
        if self._loss is not None:
            raise _stop(self._loss)


class WatchedTransaction:
    """An open transaction that commits no offsets itself, and the consumers whose results it has."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._progress: dict[ResultWatch, Mapping[TopicPartition, int]] = {}  # when each one came in
        self.add(owner_of_context())

    @property
    def watches(self) -> Watches:
        """The consumers that wait for its end."""
        return tuple(self._progress)

    def add(self, owner: Owner | None) -> None:
        """Notes that a thread or task takes part."""
        for watch in self._ledger.watches_of(owner):
            if watch not in self._progress:
                self._progress[watch] = watch.progress()

    def discarded(self, reason: str) -> None:
        """Notes that it is aborted, although no exception ends the work on the current record."""
        self.add(owner_of_context())
        for watch in self.watches:
            watch.note_loss(reason)

    def failed(self) -> None:
        """Notes that it was not committed, and that an exception has told the program.

        That stops the work on the current record, but not the commit of those that the program had finished in it.
        """
        for watch, at_begin in self._progress.copy().items():
            if any(end > at_begin.get(partition, -1) for partition, end in watch.progress().items()):
                watch.note_loss("a transaction with the results of finished records was not committed")


def abandon(source: ResultSource) -> None:
    """Stops waiting for a producer whose event loop will not run again."""
    if source in sources:
        for watch in source.waiting_watches():
            watch.note_loss("the event loop of a producer has ended before its records were stored")
    sources.pop(source, None)


async def _while_any(tests: Iterable[Pending | None], is_wanted: Callable[[], bool]) -> None:
    # This polls, because a producer may have another event loop, which may have stopped.
    pause_s = _FIRST_PAUSE_S
    while (tests := [is_pending for is_pending in tests if is_pending is not None and is_pending()]) and is_wanted():
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


def _raise_if_lost(lost: _Lost) -> None:
    if lost.first is not None:
        partition, error, _ = lost.first
        reason = f"a record for {partition} has failed, and the program has not asked its future ({error})"
        raise _stop(reason) from error


def _stop(reason: str) -> IllegalStateError:
    return IllegalStateError(
        f"this consumer commits nothing more, because {reason}; a new one continues at the last commit. "
        "To decide yourself which records are finished, pass enable_auto_commit=False, and call flush() and commit()"
    )
