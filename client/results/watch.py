"""Tells a consumer whether the results of its records are stored, so that no automatic commit passes a lost one.

Nothing says which record of a producer is the result of which record of a consumer. So every record that a producer of
this process accepts counts as a result for every consumer that has uncommitted records. A commit waits until these
records have an outcome and their transactions have ended. If a result is lost, the consumer commits nothing more.
"""

from __future__ import annotations

import asyncio
import os
import weakref
from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol

from ...proto.errors import IllegalStateError
from ...proto.identifiers import TopicPartition
from .unseen import Failure, Unseen, UnseenFailures

_FIRST_PAUSE_S: Final = 0.001
_PAUSE_S_MAX: Final = 0.05

Pending = Callable[[], bool]
"""Returns True while something has no outcome."""


class ResultSource(Protocol):
    """The part of a producer that commits wait for. Its methods can be called from any thread."""

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop that sends its records."""

    def pending_results(self, *, is_urgent: bool) -> Pending | None:
        """Returns the test for what it has accepted so far, or None if all of that has an outcome.

        If `is_urgent`, its batches do not linger for as long as the caller keeps the result.
        """


sources: Final[dict[ResultSource, None]] = {}
"""The open producers of this process."""
_watches: Final[dict[weakref.ref[ResultWatch], None]] = {}  # unlike a WeakSet, any thread can copy it


class ResultWatch:
    """What one consumer knows about the results of its uncommitted records. Any thread can use it."""

    def __init__(
        self,
        has_uncommitted: Callable[[], bool],
        progress: Callable[[], Mapping[TopicPartition, int]],
        wake: Callable[[], None],
    ) -> None:
        """Begins to watch all producers.

        `progress` returns where the records end that the program has finished since the last commit, and `wake` makes
        its next step a real read.
        """
        self.has_uncommitted: Final = has_uncommitted
        self.progress: Final = progress
        self.failures: Final = UnseenFailures()
        self._wake = wake
        self._loss: str | None = None
        self._cause: BaseException | None = None
        self._held_at_last_commit: set[Failure] = set()
        _abandon_stranded()
        _watches[weakref.ref(self, _forget)] = None

    def close(self) -> None:
        """Stops watching."""
        _forget(weakref.ref(self))

    def note_loss(self, reason: str) -> None:
        """Notes that results are lost for good."""
        self._loss = self._loss or reason
        self._wake()

    def check(self) -> None:
        """Checks that no result is lost.

        :raises IllegalStateError: one is, so the consumer must not go on
        """
        if self._loss is None:
            self._note_failure(self.failures.dropped())
        if self._loss is not None:
            raise IllegalStateError(
                f"this consumer commits nothing more, because {self._loss}; a new one continues at the last commit. "
                "To decide yourself which records are finished, pass enable_auto_commit=False and call commit()"
            ) from self._cause

    async def wait(self, *, is_urgent: bool, is_wanted: Callable[[], bool]) -> None:
        """Waits for the outcome of all records that the producers have accepted, or until `is_wanted` returns False.

        :raises IllegalStateError: nothing may be committed now
        """
        _abandon_stranded()
        self.check()
        pending = _still_pending(source.pending_results(is_urgent=is_urgent) for source in sources.copy())
        pause_s = _FIRST_PAUSE_S
        # This polls, because a producer may have another event loop, which may have stopped.
        while pending and is_wanted():
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_S_MAX)
            pending = _still_pending(pending)
        if not is_wanted():
            return
        unseen = self.failures.all()
        # The program still has these futures, and may be about to look at them. It has until the next commit.
        held = self.failures.held()
        if not held.isdisjoint(self._held_at_last_commit):
            self._note_failure(unseen)
        self._held_at_last_commit = held
        self.check()
        if unseen is not None:
            raise IllegalStateError(f"{_described(unseen)}, so nothing is committed") from unseen.error

    def _note_failure(self, unseen: Unseen | None) -> None:
        if unseen is not None and self._loss is None:
            self._cause = unseen.error
            self.note_loss(_described(unseen))


class WatchedTransaction:
    """An open transaction that commits no offsets itself."""

    def __init__(self) -> None:
        self._progress = {watch: watch.progress() for watch in _all_watches()}

    def failed(self) -> None:
        """Notes that it was not committed, and that an exception has told the program.

        That stops the work on the current record, but not the commit of those that the program had finished in it.
        """
        for watch in _concerned():
            at_begin = self._progress.get(watch, {})
            if any(end > at_begin.get(partition, -1) for partition, end in watch.progress().items()):
                watch.note_loss("a transaction with the results of finished records was not committed")


def note_loss(reason: str) -> None:
    """Stops the consumers whose results a producer may have lost in a way that no future shows."""
    for watch in _concerned():
        watch.note_loss(reason)


def abandon(source: ResultSource) -> None:
    """Stops waiting for a producer whose event loop will not run again."""
    if source in sources and _still_pending([source.pending_results(is_urgent=False)]):
        note_loss("the event loop of a producer has ended before its records were stored")
    sources.pop(source, None)


def _abandon_stranded() -> None:
    for source in sources.copy():
        if source.loop.is_closed():
            abandon(source)


def failure_observers() -> list[UnseenFailures]:
    """Returns where to note a record that fails now."""
    return [watch.failures for watch in _concerned()]


def _concerned() -> list[ResultWatch]:
    return [watch for watch in _all_watches() if watch.has_uncommitted()]


def _all_watches() -> list[ResultWatch]:
    return [watch for reference in _watches.copy() if (watch := reference()) is not None]


def _forget(reference: weakref.ref[ResultWatch]) -> None:
    _watches.pop(reference, None)


def _still_pending(tests: Iterable[Pending | None]) -> list[Pending]:
    return [is_pending for is_pending in tests if is_pending is not None and is_pending()]


def _described(unseen: Unseen) -> str:
    return f"a record for {unseen.partition} has failed, and the program has not looked at its future ({unseen.error})"


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_watches.clear)
