"""What a leader knows about the log starts of its replicas, for which deletions and joins of the ISR wait."""

from collections.abc import Callable, Container, Mapping
from typing import Final

from ...cluster.topic_config import TopicConfig
from ...proto.identifiers import BrokerEpoch, BrokerId, Offset
from ..log.partition_log import PartitionLog
from .rules.leader import LeaderState
from .rules.offsets import UNKNOWN_OFFSET

_JOIN_WAIT_MS: Final = 2_000


class LogStarts:
    """One per leader epoch."""

    def __init__(self, log: PartitionLog, config: TopicConfig, timeout_factor: float) -> None:
        self._log = log
        self._config = config
        self._join_wait_ms = int(_JOIN_WAIT_MS * timeout_factor)
        self.reported: Final[dict[BrokerId, Offset]] = {}  # by the followers
        self.listeners: Final[dict[Callable[[], None], None]] = {}  # called when the low watermark may have moved
        # The followers that need only the log start to join the ISR, each with the time until which deletions wait for
        # it.
        self._joining: Final[dict[BrokerId, int]] = {}

    def reconfigure(self, config: TopicConfig) -> None:
        """Applies changed settings of the topic."""
        self._config = config

    def low_watermark(self, state: LeaderState, active_brokers: Mapping[BrokerId, BrokerEpoch], now_ms: int) -> Offset:
        """Returns the lowest stored log start of the replicas that are alive or may be elected.

        It is -1 until each has reported it. In an inbox or a ladder, only the replicas that are in the ISR or about to
        join it count, so that a lagging replica does not hold up delayed records.
        """
        active: Container[BrokerId] = active_brokers
        if self._config.delay_topic_id and not state.under_min_isr:
            joining = {broker_id for broker_id, until_ms in self._joining.items() if now_ms < until_ms}
            active = state.isr.maximal | joining
        successors = state.possible_successors
        starts = (
            self.reported.get(broker_id, UNKNOWN_OFFSET)
            for broker_id in state.followers
            if broker_id in active or broker_id in successors
        )
        return min((self._log.stored_start_offset, *starts))

    def may_join(self, broker_id: BrokerId, now_ms: int) -> bool:
        """Returns True if a follower has the leader's log start, or does not need it.

        A replica needs it to join the ISR. Otherwise, if it became the leader, it would serve deleted records, or move
        the same delayed records again. The start of a tiered topic is in the metadata.

        If the follower lacks it, deletions wait for this follower for a short time, so that it can catch up with a log
        start that keeps advancing.
        """
        if self._config.tiered or self.reported.get(broker_id, 0) >= self._log.log_start_offset:
            return True
        self._joining.setdefault(broker_id, now_ms + self._join_wait_ms)
        return False

    def follower_reported(self, broker_id: BrokerId, log_start_offset: Offset) -> None:
        """Records the log start offset that a follower has reported."""
        if self.reported.get(broker_id) != log_start_offset:
            self.reported[broker_id] = log_start_offset
            self._joining.pop(broker_id, None)
            self.notify()

    def notify(self) -> None:
        """Calls the listeners."""
        for listener in tuple(self.listeners):
            listener()
