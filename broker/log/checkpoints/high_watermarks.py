"""The high watermarks of the logs in one directory, as far as this broker knows them."""

from collections.abc import Callable, Iterable

from ....proto.identifiers import Offset, TopicIdPartition, TopicPartition
from .checkpointed_log import CheckpointedLog

type HighWatermarkOf = Callable[[TopicIdPartition], Offset | None]


class HighWatermarks:
    """The replicas own them. Until a log has a replica, the last checkpoint counts."""

    def __init__(self) -> None:
        self.noted: dict[TopicPartition, Offset] = {}
        """As of the last checkpoint, also of logs that are gone."""
        self._of_replica: HighWatermarkOf | None = None

    def attach_replicas(self, high_watermark_of: HighWatermarkOf | None) -> None:
        """Asks this function from now on. It returns None for a log without a replica."""
        self._of_replica = high_watermark_of

    def of(self, log: CheckpointedLog) -> Offset:
        """Returns the high watermark of a log, which is always within it."""
        known = None if self._of_replica is None else self._of_replica(log.key)
        if known is None:
            known = self.noted.get(log.name, log.start.offset)
        return max(log.start.offset, min(known, log.segments.end_offset))

    def note(self, logs: Iterable[CheckpointedLog]) -> None:
        """Notes the current high watermarks for the next checkpoint."""
        for log in logs:
            self.noted[log.name] = self.of(log)
