"""Reports the logs that the cleaner does not keep up with, has no room for, or has given up on.

The cleaner cannot do that itself, because one compaction may keep it busy for hours.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from ...base.units import size_text
from ...node.monitoring.metrics import Family, gauge
from ...node.problems import Finding
from ...node.process.time_slice import TimeSlice
from ...proto.identifiers import TopicIdPartition
from ...proto.problems_pb2 import ProblemKind
from ..log.folder.manager import LogManager
from ..log.partition_log import PartitionLog
from ..log.upkeep.compaction.log_cleaner import LogCleaner, lacking_space

DELAY_SECONDS_MAX: Final = 15 * 60
_BEHIND: Final = (
    f"Compaction has been due for more than {DELAY_SECONDS_MAX // 60} minutes, so the log keeps growing. Check the "
    "broker's log for errors, raise log.cleaner.io.max.bytes.per.second or log.cleaner.dedupe.buffer.size, or move "
    "compacted partitions to other brokers."
)
_NO_ROOM: Final = (
    "Compaction needs {} of free space, so the log keeps its old records. Enlarge the disk, or make space on it."
)
_GIVEN_UP: Final = (
    "Compaction has failed, so the log keeps growing. The broker's log says why. It tries again after a restart."
)


class _Backlog(NamedTuple):
    """The oldest part of a log that is known to wait for compaction."""

    end_offset: int
    due_since_s: float


class CompactionWatch:
    """Lives on the broker's event loop.

    :param managers: returns the log directories that work
    """

    def __init__(self, managers: Callable[[], Iterable[LogManager]]) -> None:
        self._managers = managers
        self._backlogs: dict[PartitionLog, _Backlog] = {}
        self._delay_s = 0.0
        self._uncleanable_count = 0

    async def check(self, now_s: float) -> list[Finding]:
        """Judges each log once."""
        backlogs = {}
        messages = {}
        time_slice = TimeSlice()
        for cleaner, key, log in self._compacted_logs():
            if log.compaction_marks.is_given_up:
                messages[log.topic_partition] = _GIVEN_UP
            elif (end_offset := _due_up_to(cleaner, key, log)) is not None:
                backlog = self._backlogs.get(log)
                if backlog is None or backlog.end_offset <= log.compaction_marks.cleaned_to:
                    backlog = _Backlog(end_offset, now_s)
                backlogs[log] = backlog
                if needed_bytes := lacking_space(log):
                    messages[log.topic_partition] = _NO_ROOM.format(size_text(needed_bytes))
                elif now_s - backlog.due_since_s > DELAY_SECONDS_MAX + cleaner.backoff_ms / 1000:
                    messages[log.topic_partition] = _BEHIND
            await time_slice.pause()

        self._backlogs = backlogs
        self._delay_s = max((now_s - backlog.due_since_s for backlog in backlogs.values()), default=0.0)
        self._uncleanable_count = list(messages.values()).count(_GIVEN_UP)
        return [Finding(ProblemKind.COMPACTION_BEHIND, text, *name) for name, text in messages.items()]

    def families(self) -> Iterator[Family]:
        yield gauge(
            "klamm_compaction_delay_seconds",
            "The longest time for which records have been due for compaction on this broker.",
            self._delay_s,
        )
        yield gauge(
            "kafka_log_logcleanermanager_uncleanable_partitions_count",
            "Logs whose compaction has failed, and is not tried again before a restart.",
            self._uncleanable_count,
        )

    def _compacted_logs(self) -> list[tuple[LogCleaner, TopicIdPartition, PartitionLog]]:
        return [
            (manager.cleaner, key, log)
            for manager in self._managers()
            for key, log in manager.logs.items()
            if log.config.compacted
        ]


def _due_up_to(cleaner: LogCleaner, key: TopicIdPartition, log: PartitionLog) -> int | None:
    try:
        return cleaner.due_up_to(key)
    except Exception:  # noqa: BLE001 - the cleaner meets the same error and logs it, so this log is not compacted
        return log.log_end_offset
