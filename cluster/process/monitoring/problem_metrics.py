"""The metrics of a node's problems, which brokers and controllers have alike."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from ....proto.problems import FIRST_EVENT, is_fault, kind_name
from ....proto.problems_pb2 import ProblemKind
from ...problems import Problems
from .metrics import Family, Sample, counter, gauge, label


def problem_families(role: str, problems: Problems) -> Iterator[Family]:
    """Yields the metrics about a node's problems.

    `role` is "broker" or "controller". Every kind has a sample, even 0, or `increase` would miss the first.
    """
    counts = Counter(problem.kind for problem in problems.current())
    kinds = {kind: label("kind", kind_name(kind)) for kind in ProblemKind.values() if kind}
    yield gauge(
        f"klamm_{role}_problems",
        "What keeps the cluster from being healthy, as this node sees it. `klamm status` says what to do.",
        *(Sample(counts[kind], text) for kind, text in kinds.items() if is_fault(kind)),
    )
    yield gauge(
        f"klamm_{role}_notices",
        "What an operator should know, though it is no fault, such as records that were set aside.",
        *(Sample(counts[kind], text) for kind, text in kinds.items() if not is_fault(kind) and kind < FIRST_EVENT),
    )
    yield counter(
        f"klamm_{role}_recoveries_total",
        "Damage that this node has repaired or worked around.",
        *(Sample(problems.event_counts[kind], text) for kind, text in kinds.items() if kind >= FIRST_EVENT),
    )
