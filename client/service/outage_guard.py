"""Keeps an outage of the handler's database from using up the attempts of all records in a window. Pure.

The limit in both rules is `max_consecutive_failures`:

1. When that many records have failed since the last success, only the oldest is tried again, until a call succeeds.
2. A dead letter counts towards the limit only if its record has started after the last success.

With a transaction, a broker can refuse a result long after its call has succeeded. For these failures, only a commit
counts as a success. Otherwise a topic that refuses all results would turn every record into a dead letter.

Nothing else tells an outage from bad records, because users could not predict a guess. `RetriableError` and
`BadRecordError` say what has happened, so they count neither as failures nor as successes.
"""

from .window import Entry, Window


class OutageGuard:
    """Counts the outcomes of one window's calls."""

    def __init__(self, window: Window, max_consecutive_failures: int) -> None:
        self._window = window
        self._limit = max_consecutive_failures
        self._successes = 0
        # These have the numbers of records, and each success empties them.
        self._failed: set[int] = set()
        self._dead_letters: set[int] = set()
        self._refused_in_a_row = 0

    def started(self, entry: Entry) -> None:
        """Notes that a call begins."""
        if entry.successes_at_start is None:
            entry.successes_at_start = self._successes

    def succeeded(self) -> None:
        """Notes that the handler has returned."""
        self._successes += 1
        self._failed.clear()
        self._dead_letters.clear()
        self._window.retry_only_oldest(False)

    def failed(self, entry: Entry) -> None:
        """Notes that a record has used up an attempt."""
        self._failed.add(entry.number)
        self._window.retry_only_oldest(len(self._failed) >= self._limit)

    def gave_up(self, entry: Entry) -> int:
        """Notes that a record has used up its last attempt. Returns how many dead letters in a row precede its own."""
        if entry.successes_at_start != self._successes:
            return 0
        self._dead_letters.add(entry.number)
        return len(self._dead_letters) - 1

    def gave_up_on_results(self) -> int:
        """Like `gave_up`, for a record whose held results were refused."""
        self._refused_in_a_row += 1
        return self._refused_in_a_row - 1

    def committed(self) -> None:
        """Notes that a record was committed without becoming a dead letter."""
        self._refused_in_a_row = 0
