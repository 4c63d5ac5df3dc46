"""The metrics of a node's problems, which brokers and controllers have alike."""

from collections import Counter
from collections.abc import Iterator

from ...proto.problems import EVENT_KINDS, declared_traits, is_fault
from ...proto.problems_pb2 import ProblemKind
from ..problems import Problems
from .metrics import Family, Sample, counter, gauge, label


def problem_families(role: str, problems: Problems) -> Iterator[Family]:
    """Yields the metrics about a node's problems.

    `role` is "broker" or "controller". Every kind has a sample, even 0, or `increase` would miss the first.
    The sample alerts read the labels `severity` and `page`, so a new kind needs no rule of its own.
    """
    counts = Counter(problem.kind for problem in (*problems.current(), *problems.recent_events()))
    kinds = {kind: _labels(kind) for kind in ProblemKind.values() if kind}
    yield gauge(
        f"klamm_{role}_problems",
        "What keeps the cluster from being healthy, as this node sees it. `klamm status` says what to do.",
        *(Sample(counts[kind], text) for kind, text in kinds.items() if is_fault(kind)),
    )
    yield gauge(
        f"klamm_{role}_notices",
        "What an operator should know, though it is no fault. Events, such as repairs, count for an hour.",
        *(Sample(counts[kind], text) for kind, text in kinds.items() if not is_fault(kind)),
    )
    yield counter(
        f"klamm_{role}_recoveries_total",
        "Damage that this node has repaired or worked around.",
        *(Sample(problems.event_counts[kind], text) for kind, text in kinds.items() if kind in EVENT_KINDS),
    )


def _labels(kind: ProblemKind.ValueType) -> str:
    traits = declared_traits(kind)
    return ",".join((label("kind", traits.name), label("severity", traits.severity), label("page", traits.page)))
