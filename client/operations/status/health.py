"""The rules by which partitions and quorums count as healthy. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol


class Replicated(Protocol):
    """Any description of a partition that has its replicas and its ISR."""

    @property
    def replicas(self) -> Sequence[int]: ...

    @property
    def isr(self) -> Sequence[int]: ...


def is_under_replicated(partition: Replicated) -> bool:
    """True if a replica of the partition is not in sync."""
    return len(partition.isr) < len(partition.replicas)


def is_majority(count: int, voters: int) -> bool:
    """True if this many controllers of a quorum can elect an active one."""
    return 2 * count > voters
