"""Collects the problems of this broker's replicas. Heartbeats carry them to the active controller (rule 44)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from ...cluster.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.problems import Finding, Problems
from ...proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL, DiskState
from ...proto.errors import KafkaStorageError
from ...proto.problems_pb2 import ProblemKind
from ..log.partition_log import PartitionLog

__all__ = ["ProblemKind", "ReplicaProblems", "check_log_dirs"]

_REASON_LENGTH_MAX: Final = 150
_DISK_PROBLEMS: Final = (
    (DISK_FULL, ProblemKind.DISK_IS_FULL, "is full, so clients cannot write to its replicas."),
    (DISK_NEARLY_FULL, ProblemKind.DISK_FILLS_UP, "has only about a tenth of its space left, or less."),
)
_MAKE_SPACE: Final = "Enlarge it, move replicas away, delete topics, or shorten their retention."


class ReplicaProblems(Problems):
    """One per broker. A replica's problems end when it is removed."""

    def __init__(self, broker_id: int, clock: Clock) -> None:
        super().__init__(clock, broker_id=broker_id)
        self._failed_logs: set[PartitionLog] = set()

    def log_failed(self, log: PartitionLog) -> None:
        """Reports that a log takes no more records. Without other replicas, nothing in the metadata would show it."""
        self._failed_logs.add(log)
        message = f"The log has failed, and takes no records ({log.failure}). Check the disk, and restart the broker."
        self.report(ProblemKind.LOG_FAILED, message, *log.topic_partition)

    def log_not_created(self, topic: str, partition: int, error: KafkaStorageError) -> None:
        """Reports a replica that has no log. Clear LOG_FAILED when it has one."""
        message = f"The log cannot be created ({error}). Check the disk; the broker tries again every few seconds."
        self.report(ProblemKind.LOG_FAILED, message, topic, partition)

    def check_failed_logs(self) -> None:
        """Ends the problems of failed logs that work again, because they were emptied. Call it now and then."""
        for log in [log for log in self._failed_logs if log.closed or log.failure is None]:
            self._failed_logs.remove(log)
            if not log.closed:  # a new replica may have its name
                self.clear(ProblemKind.LOG_FAILED, *log.topic_partition)

    def replica_removed(self, topic: str, partition: int) -> None:
        """Ends the problems of a replica that is deleted, or has moved to another broker."""
        if self._problems:
            for kind in ProblemKind.values():
                if kind != ProblemKind.SET_ASIDE:  # those records stay on this broker
                    self.clear(kind, topic, partition)

    def count_under_repair(self, image: MetadataImage) -> int:
        """Returns how many damaged replicas have another replica in sync to be repaired from."""
        return sum(
            len(topic.partitions[problem.partition].isr) > 1
            for problem in self.current()
            if problem.kind == ProblemKind.DAMAGED
            and (topic := image.topics.get(problem.topic)) is not None
            and 0 <= problem.partition < len(topic.partitions)
        )


def check_log_dirs(states: Mapping[str, DiskState.ValueType], failures: Mapping[str, str]) -> Iterator[Finding]:
    """Finds the log directories that are full or nearly full, and those that have failed, each with the reason."""
    for state, kind, consequence in _DISK_PROBLEMS:
        if folders := [folder for folder in states if states[folder] == state]:
            yield Finding(kind, f"The disk of {' and of '.join(folders)} {consequence} {_MAKE_SPACE}")
    if failures:
        reasons = "; ".join(f"{path} has failed ({reason[:_REASON_LENGTH_MAX]})" for path, reason in failures.items())
        yield Finding(
            ProblemKind.LOG_DIR_FAILED,
            f"The log directory {reasons}. Its replicas are offline; the others go on. Repair or replace the disk, "
            "or take it out of log.dirs, and restart the broker.",
        )
