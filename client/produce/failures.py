"""Makes sure that no record fails without a trace, although many programs never look at the future that `send` returns.

Every failure is logged. `flush` and `close` raise one whose future the program has dropped unseen, and the end of a
producer's `with` block raises any unseen one. `results/watch.py` keeps automatic commits from passing it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Final

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..results.futures import Futures
from ..results.unseen import Failure, Unseen, UnseenFailures

logger = logging.getLogger(__name__)

_LOG_INTERVAL_S: Final = 10.0
_LINES_PER_INTERVAL_MAX: Final = 10


class Failures:
    """The failed records of one producer. They are added on its event loop, and any thread can ask for them."""

    def __init__(self, observers: Callable[[], Iterable[UnseenFailures]] = tuple) -> None:
        """`observers` returns who else must learn of a failure that happens now."""
        self.count = 0
        """How many records have failed, looked at or not. Compare two readings to learn of a failure between them."""
        self.last_error: KafkaError | None = None
        self.unseen = UnseenFailures()
        self._observers = observers
        self._logged: set[tuple[str, type[KafkaError]]] = set()  # the topics and errors of this interval
        self._unlogged_count = 0
        self._interval: asyncio.TimerHandle | None = None

    def add(self, partition: TopicPartition, record_count: int, error: KafkaError, futures: Futures) -> Failure:
        """Counts and logs the failure of a batch."""
        self.last_error = error
        self.count += record_count
        self._log(partition, record_count, error)
        failure = Failure(partition, record_count, error, futures)
        for observer in (self.unseen, *self._observers()):
            observer.add(failure)
        return failure

    def dismiss(self) -> None:
        """Keeps the producer from raising the failures so far, because the program has learned of them."""
        self.unseen = UnseenFailures()

    def raise_error_of(self, unseen: Unseen | None) -> None:
        """Raises the error of these records, if there are any, and dismisses all failures."""
        if unseen is None:
            return
        self.dismiss()
        unseen.error.add_note(
            f"This is the error of a record for topic {unseen.partition.topic!r}, "
            f"partition {unseen.partition.partition}. "
            f"Failed records whose futures the program has not looked at: {unseen.record_count}."
        )
        raise unseen.error.with_traceback(None)

    def raise_unseen(self) -> None:
        """Raises the error of a record that nobody has looked at, if there is one."""
        self.raise_error_of(self.unseen.all())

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
