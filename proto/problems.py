"""The public names of the kinds of problems (problems.proto), and which kinds make a cluster unhealthy."""

from __future__ import annotations

from typing import Final

from .problems_pb2 import ProblemKind

FIRST_NOTICE: Final = 32
"""Kinds with a lower number are faults, also those that only a newer version of Klamm knows."""
FIRST_EVENT: Final = 64


def is_fault(kind: int) -> bool:
    """True if the cluster is not healthy while a problem of this kind is reported."""
    return kind < FIRST_NOTICE


def kind_name(kind: ProblemKind.ValueType) -> str:
    """The name of a kind in JSON and in the labels of metrics, such as "damaged"."""
    return ProblemKind.Name(kind if kind in ProblemKind.values() else ProblemKind.UNKNOWN_PROBLEM).lower()
