"""What is wrong with the replicas of this broker. Heartbeats carry it to the active controller (rule 44)."""

from __future__ import annotations

from ...cluster.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.problems import Problems
from ...proto.problems_pb2 import ProblemKind

__all__ = ["ProblemKind", "ReplicaProblems"]


class ReplicaProblems(Problems):
    """One per broker. Call `report`, `clear` and `note`; a replica's problems end when it is removed."""

    def __init__(self, broker_id: int, clock: Clock) -> None:
        super().__init__(clock, broker_id=broker_id)

    def replica_removed(self, topic: str, partition: int) -> None:
        """Ends the problems of a replica that is deleted, or has moved to another broker."""
        if self._problems:
            for kind in ProblemKind.values():
                self.clear(topic, partition, kind)

    def count_under_repair(self, image: MetadataImage) -> int:
        """How many damaged replicas have another replica in sync to be repaired from."""
        return sum(
            len(topic.partitions[problem.partition].isr) > 1
            for problem in self.current()
            if problem.kind == ProblemKind.DAMAGED
            and (topic := image.topics.get(problem.topic)) is not None
            and 0 <= problem.partition < len(topic.partitions)
        )
