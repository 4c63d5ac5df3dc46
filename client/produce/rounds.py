"""Keeps tasks in step that each send their next record as soon as the last one is written.

A response wakes the tasks of one broker, but their next records go to all brokers. If those left at once, each request
would carry only a part of the tasks. So they wait for the other brokers' responses, and all tasks share the next round
of requests.

Only such records wait. Any other record ends the wait of its broker's batches, because nothing says that more records
will follow it. A slow broker is not waited for: the limit depends on how long the response at hand has taken. Nor
is a request that was sent after that response, or a busy broker would make every round last until the limit.
"""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from .produce_stream import ProduceStream
from .producer_batch import ProducerBatch

PATIENCE_FACTOR: Final = 4
"""The other requests of a round may take this many times as long as the one that was answered."""
ROUND_MS_MAX: Final = 250


class Rounds:
    """The rounds of one producer. All methods run on its event loop."""

    def __init__(self, streams: Iterable[ProduceStream]) -> None:
        """`streams` is a live view of the producer's streams."""
        self._streams = streams
        self._loop = asyncio.get_running_loop()
        self._awaited: list[ProduceStream] = []  # those that were not much slower than the latest to respond
        self._responses_to_handle = 0  # those whose tasks have not run yet
        self._ends_at_ms = 0  # 0 unless the tasks that a response has woken are running
        self._sent_by_ms = 0  # when the last request of their round was sent

    @contextmanager
    def waking_tasks(self, took_ms: int) -> Iterator[None]:
        """Surrounds the completion of a response's futures. The records that their tasks send next can then wait."""
        patience_ms = min(PATIENCE_FACTOR * (took_ms + 1), ROUND_MS_MAX)  # the clock counts whole milliseconds
        self._awaited = [stream for stream in self._streams if stream.last_response_took_ms <= patience_ms]
        sent_at_ms = max(self._unanswered_times_ms(), default=None)
        # The loop runs callbacks in order, so nothing but the woken tasks runs between these two.
        self._loop.call_soon(self._before_tasks, sent_at_ms, patience_ms)
        self._responses_to_handle += 1
        try:
            yield
        finally:
            self._loop.call_soon(self._after_tasks)

    def note_record(self, batch: ProducerBatch, *, is_first: bool) -> bool:
        """Notes that a task has begun a run of records. Returns True if that has ended the wait of their batch."""
        if is_first:
            batch.round_ends_ms = self._ends_at_ms
            batch.round_sent_by_ms = self._sent_by_ms
        elif batch.round_ends_ms and not self._ends_at_ms:
            batch.round_ends_ms = 0
            return True
        return False

    def wait_until_ms(self, batches: list[ProducerBatch]) -> int:
        """Returns until when the next batches for one broker wait for the rest of their round; 0 if not at all."""
        until_ms = min(batch.round_ends_ms for batch in batches)
        if not until_ms:
            return 0
        sent_by_ms = min(batch.round_sent_by_ms for batch in batches)
        if not self._responses_to_handle and all(time_ms > sent_by_ms for time_ms in self._unanswered_times_ms()):
            return 0
        for batch in batches:
            batch.owner = None  # so that a later record begins a run even if the same task sends it
        return until_ms

    def _unanswered_times_ms(self) -> list[int]:
        times_ms = (stream.unanswered_since_ms for stream in self._awaited)
        return [time_ms for time_ms in times_ms if time_ms is not None]

    def _before_tasks(self, sent_by_ms: int | None, patience_ms: int) -> None:
        if sent_by_ms is not None:
            self._sent_by_ms = sent_by_ms
            self._ends_at_ms = sent_by_ms + patience_ms

    def _after_tasks(self) -> None:
        self._ends_at_ms = 0
        self._responses_to_handle -= 1
