"""Ends a loop by `until_end` or `consumer_timeout_ms`: when it has read everything, and not because of an outage."""

import math
from typing import Final

from ...proto.errors import KafkaTimeoutError
from .consumer_core import ConsumerCore
from .positions import PartitionPosition

_CHECK_INTERVAL_MS: Final = 100
_RESPONSE_MARGIN_MS: Final = 500
"""A broker responds to a fetch after `fetch_max_wait_ms`. If it is later by this much, the count stops."""


class LoopTimeout:
    """One wait of a loop for its next record. The loop reads for `wait_ms`, and calls `has_expired` if nothing came."""

    def __init__(self, core: ConsumerCore) -> None:
        self._core = core
        self._config = core.config
        self._clock = core.cluster.clock
        self._began_ms = self._clock.monotonic_ms()
        self._checked_ms = self._began_ms
        self._counted_until_ms = self._began_ms
        self._at_end_ms = 0  # how long all partitions have been at their ends
        self._silent_ms = 0  # how long the consumer has waited for the brokers
        self._offset_sum = 0  # changes when a partition passes batches that have no records for the program

    @property
    def wait_ms(self) -> float:
        """How long the next read may wait."""
        remaining_ms = self._config.consumer_timeout_ms - self._at_end_ms
        if remaining_ms == math.inf and not self._config.until_end:
            return remaining_ms
        return remaining_ms if 0 < remaining_ms < _CHECK_INTERVAL_MS else _CHECK_INTERVAL_MS

    def has_expired(self) -> bool:
        """Returns True if the loop ends.

        :raises KafkaTimeoutError: the brokers have not responded for `default_api_timeout_ms`
        """
        if self._core.has_reached_end():
            return True
        if self._config.consumer_timeout_ms == math.inf or not self._has_timed_out():
            return False
        self._core.warn_of_missing_topics()
        return True

    def _has_timed_out(self) -> bool:
        core = self._core
        now_ms = self._clock.monotonic_ms()
        fetch_wait_ms = self._config.fetch_max_wait_ms
        is_joining = core.is_joining
        with core.lock:
            positions = [] if is_joining else list(filter(self._is_read, core.positions.values()))
            answered_ms = core.fetcher.ends_confirmed_at_ms(positions) if positions else self._metadata_at_ms(now_ms)
            offset_sum = sum(position.fetch_offset or 0 for position in positions)
        is_answered = answered_ms is not None and now_ms - answered_ms <= fetch_wait_ms + _RESPONSE_MARGIN_MS

        if is_answered or offset_sum != self._offset_sum or core.cluster.channels.is_transferring:
            self._silent_ms = 0
        else:
            # The rest of a long read was spent in the program's listener.
            self._silent_ms += min(now_ms - self._checked_ms, _RESPONSE_MARGIN_MS)
        self._offset_sum = offset_sum
        self._checked_ms = now_ms
        if self._silent_ms > max(self._config.default_api_timeout_ms, fetch_wait_ms + _RESPONSE_MARGIN_MS):
            raise KafkaTimeoutError(
                f"the loop may have more records, but the brokers have not responded for {self._silent_ms} ms "
                "(default_api_timeout_ms); `klamm status` says why"
            )

        if is_joining:
            self._counted_until_ms = now_ms
        if is_joining or answered_ms is None or not is_answered:
            return False
        # The first empty response also covers the time for which the broker has held the request.
        self._at_end_ms += min(now_ms - self._counted_until_ms, fetch_wait_ms + 2 * _CHECK_INTERVAL_MS)
        self._counted_until_ms = now_ms
        return self._at_end_ms >= self._config.consumer_timeout_ms and answered_ms > self._began_ms

    def _is_read(self, position: PartitionPosition) -> bool:
        core = self._core
        return not (position.paused or core.has_stopped(position) or core.is_missing(position.topic_partition))

    def _metadata_at_ms(self, now_ms: int) -> int | None:
        """Returns when a broker last sent metadata, and asks again. Without fetches, nothing else shows an outage.

        A response counts only if it was asked for during this wait. An earlier one may arrive after its broker is gone.
        """
        cluster = self._core.cluster
        is_fresh = cluster.asked_at_ms > self._began_ms and cluster.refreshed_at_ms >= 0
        if not is_fresh or now_ms - cluster.refreshed_at_ms >= self._config.fetch_max_wait_ms:
            self._core.fetcher.want_metadata()
        return cluster.refreshed_at_ms if is_fresh else None
