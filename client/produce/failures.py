"""Makes sure that no record fails without a trace, although many programs never look at the future that `send` returns.

Every failure is logged, and entered into the producer's ledger (`results/`).
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..results.ledger import FailedBatch, Ledger
from .producer_batch import ProducerBatch

logger = logging.getLogger(__name__)

_LOG_INTERVAL_S: Final = 10.0
_LINES_PER_INTERVAL_MAX: Final = 10


class Failures:
    """The failed records of one producer. They are added on its event loop, and any thread can ask for them."""

    def __init__(self, ledger: Ledger, concerns_owners: Callable[[], bool]) -> None:
        """For `concerns_owners`, see `FailedBatch`."""
        self.ledger = ledger
        self.count = 0
        """How many records have failed, asked for or not. Compare two readings to learn of a failure between them."""
        self.last_error: KafkaError | None = None
        self.stop_partitions = False
        """True after `stop_at_failures`, which describes it."""
        self._concerns_owners = concerns_owners
        self._logged: set[tuple[str, type[KafkaError]]] = set()  # the topics and errors of this interval
        self._unlogged_count = 0
        self._interval: asyncio.TimerHandle | None = None

    def add(self, batch: ProducerBatch, error: KafkaError, *, can_be_asked: bool = True) -> None:
        """Counts and logs the failure of a batch."""
        self.last_error = error
        self.count += batch.record_count
        self._log(batch.topic_partition, batch.record_count, error)
        failure = FailedBatch(self.ledger, batch.owners, batch.topic_partition, error, self._concerns_owners())
        failure.enter(range(batch.record_count), can_be_asked=can_be_asked)
        batch.failure = failure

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
