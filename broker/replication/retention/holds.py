"""What keeps expired records from being deleted: replication, the bucket, queues and damage."""

from collections.abc import Sequence
from typing import Protocol

from ....proto.identifiers import Offset, TopicIdPartition
from ...log.partition_log import PartitionLog
from ..partition import Partition
from .rule import Holds


class Queues(Protocol):
    """The part of a broker that asks the group coordinators how far the queues are."""

    async def finished_below(self, partitions: Sequence[Partition]) -> dict[Partition, Offset]:
        """Returns the offset below which all queues have finished their jobs, for each partition where it is known."""

    async def finished_in_replica(self, key: TopicIdPartition) -> int:
        """Returns the same for the compaction of one replica, which need not lead. It is 0 if unknown."""


def holds_of_log(log: PartitionLog, high_watermark: Offset) -> Holds:
    """Returns the holds that every partition has.

    Retention stops before damaged records. Their age is unknown, and the other replicas would adopt the new start and
    delete their intact copies.
    """
    return Holds(high_watermark, Offset(min(log.log_end_offset, log.repairable_from)))


def holds_of_partition(partition: Partition, finished_below: Offset) -> Holds:
    """Returns the holds on the records of a partition, in whichever tier they are."""
    holds = holds_of_log(partition.log, partition.high_watermark)
    return holds._replace(unfinished_from=finished_below) if partition.config.klamm_keeps_jobs else holds


def holds_on_disk(partition: Partition, finished_below: Offset, *, is_urgent: bool) -> Holds:
    """Returns the holds on a leader's log. That of a tiered topic drops only what the bucket has (rule B1)."""
    if is_urgent and finished_below >= partition.high_watermark:  # the start stops at the high watermark anyway
        finished_below = partition.log.log_end_offset
    holds = holds_of_partition(partition, finished_below)._replace(is_urgent=is_urgent)
    if partition.config.tiered:  # queues read the dropped jobs from the bucket
        return holds._replace(needed_from=min(holds.needed_from, partition.bucket.uploaded_below), unfinished_from=None)
    return holds
