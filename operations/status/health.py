"""The rules by which partitions and quorums count as healthy. Pure."""

from collections.abc import Sequence
from typing import Protocol

from ...client.structs import PartitionInfo


class Replicated(Protocol):
    """Any description of a partition that has its replicas and its ISR."""

    @property
    def replicas(self) -> Sequence[int]: ...

    @property
    def isr(self) -> Sequence[int]: ...


def is_under_replicated(partition: Replicated) -> bool:
    """Returns True if a replica of the partition is not in sync."""
    return len(partition.isr) < len(partition.replicas)


def is_under_min_isr(partition: PartitionInfo, min_insync_replicas: int = 1) -> bool:
    """Returns True if the partition has a leader that refuses writes with acks=all.

    A partition has eligible leader replicas only while its ISR is too small, so that mostly shows without the topic's
    setting. But a change of the setting clears them, so pass it if it is known.
    """
    needed = min(min_insync_replicas, len(partition.replicas) - len(partition.adding_replicas))
    return partition.leader is not None and (bool(partition.eligible_leader_replicas) or len(partition.isr) < needed)


def is_majority(count: int, voters: int) -> bool:
    """Returns True if this many controllers of a quorum can elect an active one."""
    return 2 * count > voters
