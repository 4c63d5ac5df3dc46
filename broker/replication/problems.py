"""Collects the problems of this broker's replicas. Heartbeats carry them to the active controller (rule 44)."""

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...node.problems import Problems
from ...proto.errors import KafkaStorageError
from ...proto.problems_pb2 import ProblemKind
from ..log.partition_log import PartitionLog

__all__ = ["ProblemKind", "ReplicaProblems"]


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

    def forget_recovered_logs(self) -> None:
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
