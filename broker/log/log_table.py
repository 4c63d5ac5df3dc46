"""Every log of a broker, with its high watermark as far as this broker knows it.

The log manager adds and removes logs; the background work (housekeeping, compaction, checkpoints) reads the table. Work
that comes every few seconds visits only the logs that have changed, so an idle log costs nothing.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, ValuesView

from ...proto.identifiers import Offset, TopicIdPartition, TopicPartition
from .partition_log import PartitionLog

HighWatermarkOf = Callable[[TopicIdPartition], Offset | None]


def key_of_log(log: PartitionLog) -> TopicIdPartition:
    """Returns the key that a log has in a table."""
    return TopicIdPartition(log.topic_id, log.topic_partition.partition)


class LogTable(Mapping[TopicIdPartition, PartitionLog]):
    """Logs by the id of their topic. There is one log per name, too: the name is that of its folder."""

    def __init__(self) -> None:
        self._logs: dict[TopicIdPartition, PartitionLog] = {}
        self._keys: dict[TopicPartition, TopicIdPartition] = {}
        self.noted_high_watermarks: dict[TopicPartition, Offset] = {}
        """As of the last checkpoint, also of logs that are gone."""
        self.high_watermark_of: HighWatermarkOf | None = None
        # These are ordered sets.
        self._uncheckpointed: dict[PartitionLog, None] = {}
        self._untended: dict[PartitionLog, None] = {}
        self.flushed_by_time: dict[PartitionLog, None] = {}
        """The logs whose topics have set flush.ms."""

    def attach_replicas(self, high_watermark_of: HighWatermarkOf | None) -> None:
        """Asks the replica manager for high watermarks from now on. It returns None for partitions it does not know."""
        self.high_watermark_of = high_watermark_of

    def __getitem__(self, key: TopicIdPartition) -> PartitionLog:
        return self._logs[key]

    def __contains__(self, key: object) -> bool:
        return key in self._logs

    def __iter__(self) -> Iterator[TopicIdPartition]:
        return iter(self._logs)

    def __len__(self) -> int:
        return len(self._logs)

    def values(self) -> ValuesView[PartitionLog]:
        return self._logs.values()

    def items(self) -> ItemsView[TopicIdPartition, PartitionLog]:
        return self._logs.items()

    def key_of(self, topic_partition: TopicPartition) -> TopicIdPartition | None:
        """Returns the key of the log with this name, if there is one."""
        return self._keys.get(topic_partition)

    def add(self, log: PartitionLog) -> None:
        """Adds a log that was loaded or created."""
        key = key_of_log(log)
        self._logs[key] = log
        self._keys[log.topic_partition] = key
        self.note_change(log)

    def remove(self, key: TopicIdPartition) -> PartitionLog:
        """Removes and returns a log whose folder has another name now."""
        log = self._logs.pop(key)
        del self._keys[log.topic_partition]
        self.noted_high_watermarks.pop(log.topic_partition, None)
        for logs in (self._uncheckpointed, self._untended, self.flushed_by_time):
            logs.pop(log, None)
        return log

    def note_change(self, log: PartitionLog) -> None:
        """Has the background work visit this log; see `PartitionLog.note_change`."""
        self._uncheckpointed[log] = None
        self._untended[log] = None
        if log.config.flush_ms is None:
            self.flushed_by_time.pop(log, None)
        else:
            self.flushed_by_time[log] = None

    def take_uncheckpointed(self) -> dict[PartitionLog, None]:
        """Returns the logs that have changed since the last call. The checkpointer calls this."""
        logs, self._uncheckpointed = self._uncheckpointed, {}
        return _listening_again(logs)

    def take_untended(self) -> list[PartitionLog]:
        """Returns the logs that have changed since the last call. The housekeeping calls this."""
        logs, self._untended = self._untended, {}
        return list(_listening_again(logs))

    @property
    def untended(self) -> list[PartitionLog]:
        """The logs that `take_untended` would return."""
        return list(self._untended)

    def high_watermark(self, key: TopicIdPartition) -> Offset:
        """Returns the replica manager's high watermark or, until it knows the partition, the last checkpoint's.

        Always within the log.
        """
        log = self._logs[key]
        known = None if self.high_watermark_of is None else self.high_watermark_of(key)
        if known is None:
            known = self.noted_high_watermarks.get(log.topic_partition, log.log_start_offset)
        return max(log.log_start_offset, min(known, log.log_end_offset))

    def note_high_watermarks(self, keys: Iterable[TopicIdPartition]) -> None:
        """Notes the current high watermarks for the next checkpoint; skips logs that are gone."""
        for key in keys:
            log = self._logs.get(key)
            if log is not None:
                self.noted_high_watermarks[log.topic_partition] = self.high_watermark(key)


def _listening_again(logs: dict[PartitionLog, None]) -> dict[PartitionLog, None]:
    for log in logs:
        log.report_next_append()
    return logs
