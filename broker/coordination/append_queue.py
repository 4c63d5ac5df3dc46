"""The queue of all writes of one shard to its partition. It keeps their order, and puts several into one batch.

A write is either made at once (`now`), after all that are queued before it, or together with those of the requests that
have arrived with it (`soon`): then the commits of several clients cost one append. Each write ends in exactly one of
these ways:

    done(error, in_log=False)                    nothing was written
    appended(end_offset), done(NONE, True)       every replica in sync has it
    appended(end_offset), done(error, True)      it is in the leader's log; nobody knows whether it stays (rule 16)
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from ...node.process.scheduler import running_scheduler
from ...proto.errors import ErrorCode
from ...proto.identifiers import Offset, ProducerId
from .batches import Producer, batch_size_bytes
from .effects import StateRecord
from .ledger import Ledger
from .state_log import StateLog

_BATCH_BYTES: Final = 256 * 1024
"""Writes are joined up to this size. A larger one goes alone."""
WAITING_WRITES_MAX: Final = 8
"""This many writes wait for further requests. Appending and answering them takes about one time slice."""


@dataclass(frozen=True, slots=True)
class Write:
    """Records that go into one batch, and the callbacks that learn of the outcome."""

    records: Sequence[StateRecord]
    appended: Callable[[Offset], None]
    done: Callable[[ErrorCode, bool], None]
    producer: Producer | None = None  # with a producer, the write is a batch of its own
    account: str = ""  # the records count for this account
    user: str = ""  # the account's user, for log lines
    refusal: ErrorCode = ErrorCode.NONE  # the error if the account has no room; NONE: write them all the same


def _transaction_of(write: Write) -> ProducerId | None:
    producer = write.producer
    return producer.producer_id if producer is not None and producer.is_transactional else None


class AppendQueue:
    """Lives on one event loop."""

    def __init__(
        self, log: StateLog, timeout_ms: int, guard: Callable[[Callable[[], None]], None], ledger: Ledger
    ) -> None:
        """Creates an empty queue. `guard` runs the callbacks of the event loop, and must make a failure known."""
        self._log = log
        self._ledger = ledger
        self._timeout_ms = timeout_ms
        self._guard = guard
        self._queue: deque[Write] = deque()
        self._scheduled = False
        self._waits_for_turn = False
        self._flushing = False

    def soon(self, write: Write) -> None:
        """Writes at the end of the event loop's current iteration, or after the requests that wait behind this one.

        The scheduler begins only a few requests in each iteration, so each would otherwise need an append of its own.
        """
        self._queue.append(write)
        scheduler = running_scheduler()
        if not scheduler.more_requests_follow():
            if not self._scheduled:
                self._scheduled = True
                scheduler.loop.call_soon(self._iteration_ended)
        elif len(self._queue) == WAITING_WRITES_MAX:
            scheduler.requests.call(partial(self._guard, self.flush), is_urgent=True)
        elif not self._waits_for_turn:
            self._waits_for_turn = True
            scheduler.requests.call(self._turn_came)

    def now(self, write: Write) -> None:
        """Writes at once, or, from within a callback of another write, as soon as that callback has returned."""
        self._queue.append(write)
        self.flush()

    def _iteration_ended(self) -> None:
        self._scheduled = False
        self._guard(self.flush)

    def _turn_came(self) -> None:
        self._waits_for_turn = False
        self._guard(self.flush)

    def flush(self) -> None:
        """Makes all queued writes."""
        if self._flushing:
            return
        self._flushing = True
        try:
            while self._queue:
                if writes := [write for write in self._take() if self._admit(write)]:
                    self._append(writes)
        finally:
            self._flushing = False

    def _take(self) -> list[Write]:
        """Takes the writes of the next batch from the queue."""
        queue = self._queue
        limit = min(_BATCH_BYTES, self._log.max_batch_bytes)
        writes = [queue.popleft()]
        if not queue or writes[0].producer is not None:
            return writes
        size = batch_size_bytes(writes[0].records)
        while queue and queue[0].producer is None and (size := size + batch_size_bytes(queue[0].records)) <= limit:
            writes.append(queue.popleft())
        return writes

    def _admit(self, write: Write) -> bool:
        """Returns True if the write may be made. Otherwise, ends it with its refusal."""
        if write.refusal is ErrorCode.NONE:
            return True
        if self._ledger.allows(write.records, _transaction_of(write), write.account, write.user):
            return True
        write.done(write.refusal, False)
        return False

    def _append(self, writes: list[Write]) -> None:
        records = [self._ledger.with_account(record, write.account) for write in writes for record in write.records]
        result = self._log.append(records, self._timeout_ms, writes[0].producer)
        if isinstance(result, ErrorCode):
            for write in writes:
                write.done(result, False)
            return
        producer_id = _transaction_of(writes[0])
        for record in records:
            self._ledger.enter(record, result.end_offset, producer_id)
        for write in writes:
            write.appended(result.end_offset)

        def decided() -> None:
            for write in writes:
                write.done(result.outcome.result(), True)

        if result.outcome.done():
            decided()
        else:
            result.outcome.add_done_callback(lambda _: self._answer_in_turn(decided))

    def _answer_in_turn(self, answer: Callable[[], None]) -> None:
        """Answers in a turn if requests wait. That time would otherwise count as foreground, and lengthen turns."""
        requests = running_scheduler().requests
        if not requests:
            self._guard(answer)
            return
        requests.call(partial(self._guard, answer), is_urgent=True)  # urgent work keeps its order
