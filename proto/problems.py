"""The public names of the kinds of problems (problems.proto), and which kinds make a cluster unhealthy."""

from __future__ import annotations

from typing import Final

from .problems_pb2 import ProblemKind

FIRST_NOTICE: Final = 32
"""Kinds with a lower number are faults, also those that only a newer version of Klamm knows."""
FIRST_EVENT: Final = 64


def is_fault(kind: int) -> bool:
    """Returns True if the cluster is not healthy while a problem of this kind is reported."""
    return kind < FIRST_NOTICE


def kind_name(kind: ProblemKind.ValueType) -> str:
    """Returns the name of a kind in JSON and in the labels of metrics, such as "damaged"."""
    return ProblemKind.Name(kind if kind in ProblemKind.values() else ProblemKind.UNKNOWN_PROBLEM).lower()


def retention_warnings(queue: str, deleted: int, *, is_expiring: bool) -> list[str]:
    """Returns the sentences of JOBS_EXPIRE, which the status, `klamm queues` and the console share."""
    warnings = []
    if deleted:
        warnings.append(f"The queue {queue!r} has lost jobs that were deleted before they were done: {deleted} so far.")
    if is_expiring:
        warnings.append(
            f"The oldest job of {queue!r} has reached half of its topic's retention.ms. Add workers, or raise that."
        )
    return warnings
