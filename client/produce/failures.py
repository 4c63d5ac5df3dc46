"""Makes sure that no record fails without a trace, although many programs never look at the future that `send` returns.

Every failure is logged. The end of a producer's `with` block also raises one that the program has not looked at.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final
from weakref import WeakSet

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition

logger = logging.getLogger(__name__)

_LOG_INTERVAL_S: Final = 10.0
_LINES_PER_INTERVAL_MAX: Final = 10


class Failures:
    """The failed records of one producer. They are added on its event loop, and any thread can ask for them."""

    def __init__(self) -> None:
        self.count = 0
        """How many records have failed, looked at or not. Compare two readings to learn of a failure between them."""
        self.last_error: KafkaError | None = None
        self._unseen = _UnseenFailures()
        self._logged: set[tuple[str, type[KafkaError]]] = set()  # the topics and errors of this interval
        self._unlogged_count = 0
        self._interval: asyncio.TimerHandle | None = None

    def add(self, partition: TopicPartition, record_count: int, error: KafkaError) -> Failure:
        """Counts and logs the failure of a batch. The batch must hold the result, if its futures show the error."""
        self.last_error = error
        self.count += record_count
        self._log(partition, record_count, error)
        return Failure(self._unseen, partition, record_count, error)

    def dismiss(self) -> None:
        """Treats all failures so far as looked at, because the program has learned of them in another way."""
        self._unseen = _UnseenFailures()

    def raise_unseen(self) -> None:
        """Raises the error of a record that nobody has looked at, if there is one, and dismisses all others."""
        error = self._unseen.error()
        self.dismiss()
        if error is not None:
            raise error.with_traceback(None)

    def end_log_interval(self) -> None:
        """Logs how many failures had no line of their own. The producer also calls this when it closes."""
        if self._unlogged_count:
            logger.warning("more_records_failed records=%d last_error=%r", self._unlogged_count, self.last_error)
        if self._interval is not None:
            self._interval.cancel()
        self._interval = None
        self._unlogged_count = 0
        self._logged.clear()

    def _log(self, partition: TopicPartition, record_count: int, error: KafkaError) -> None:
        if self._interval is None:
            self._interval = asyncio.get_running_loop().call_later(_LOG_INTERVAL_S, self.end_log_interval)
        kind = (partition.topic, type(error))
        if kind in self._logged or len(self._logged) >= _LINES_PER_INTERVAL_MAX:
            self._unlogged_count += record_count
            return
        self._logged.add(kind)
        logger.warning("records_failed topic=%s partition=%d records=%d error=%r", *partition, record_count, error)


class Failure:
    """The failure of one batch. It lives as long as the program holds a future of that batch, and can still look."""

    def __init__(
        self, unseen: _UnseenFailures, partition: TopicPartition, record_count: int, error: KafkaError
    ) -> None:
        self.partition = partition
        self.error = error
        self._record_count = record_count
        self._seen_indexes: set[int] = set()
        self._unseen = unseen
        unseen.held.add(self)

    @property
    def unseen_count(self) -> int:
        return self._record_count - len(self._seen_indexes)

    def mark_seen(self, index: int) -> None:
        """Notes that the program has looked at the result of the record with this index in the batch."""
        self._seen_indexes.add(index)

    def __del__(self) -> None:
        self._unseen.add(self)


class _UnseenFailures:
    """Keeps only a count and one example of the failures whose futures are gone, so its size has a limit."""

    def __init__(self) -> None:
        self.held: WeakSet[Failure] = WeakSet()
        self._count = 0
        self._example: tuple[TopicPartition, KafkaError] | None = None

    def add(self, failure: Failure) -> None:
        if failure.unseen_count:
            self._count += failure.unseen_count
            self._example = self._example or (failure.partition, failure.error)

    def error(self) -> KafkaError | None:
        """Returns the example, with a note on the others. Call it only once."""
        held = list(self.held)  # keeps them from being freed, which would count them again
        for failure in held:
            self.add(failure)
        if self._example is None:
            return None
        partition, error = self._example
        error.add_note(
            f"This is the error of a record for topic {partition.topic!r}, partition {partition.partition}. "
            f"Failed records whose futures the program has not looked at: {self._count}."
        )
        return error
