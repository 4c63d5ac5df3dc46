"""Logs why records wait. The producer retries until `delivery_timeout_ms`, and raises no error before that."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Final

from ...proto.errors import KafkaError
from ..network.metadata_cache import MetadataCache
from .partition_queue import PartitionQueue

logger = logging.getLogger(__name__)
"""Its messages are sentences, because `klamm produce` shows them."""

_PATIENCE_MS: Final = 2000
"""The failover after a crash is usually over sooner, and is not worth a message."""


class WaitLog:
    """Logs each reason once, however many partitions have it. It does so again if the reason goes and returns."""

    def __init__(self, cache: MetadataCache, delivery_timeout_ms: float) -> None:
        self._cache = cache
        self._timeout_s = delivery_timeout_ms / 1000
        self._logged: set[str] = set()

    def look(self, queues: Iterable[PartitionQueue], now_ms: int) -> None:
        """Logs any new reason why the unfinished batches of these queues wait. Needs the lock of the accumulator."""
        if not logger.isEnabledFor(logging.INFO):
            return
        waiting: dict[str, PartitionQueue] = {}
        for queue in queues:
            has_leader = self._cache.leader_of(queue.topic_partition) is not None
            reason = queue.last_error if has_leader else "the partition has no leader"
            if reason and queue.expired(now_ms - _PATIENCE_MS):
                waiting.setdefault(reason, queue)
        for reason, queue in waiting.items():
            if reason not in self._logged:
                topic, partition = queue.topic_partition
                message = "Waiting to write to %s-%d: %s. Each record is retried for up to %g seconds."
                logger.info(message, topic, partition, reason.rstrip("."), self._timeout_s)
        self._logged = set(waiting)


def coordinator_wait_log(now_ms: Callable[[], int]) -> Callable[[KafkaError], None]:
    """Returns a listener for the failed attempts of one call to the transaction coordinator. It logs at most once."""
    due_ms: int | None = now_ms() + _PATIENCE_MS

    def on_retry(error: KafkaError) -> None:
        nonlocal due_ms
        if due_ms is not None and now_ms() >= due_ms:
            due_ms = None
            logger.info("Waiting for the transaction coordinator: %s.", str(error).rstrip("."))

    return on_retry
