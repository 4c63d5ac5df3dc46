"""Metrics as Prometheus reads them: families of samples, and their text format (version 0.0.4).

prometheus-client formats all metrics in one piece. With 10,000 partitions, that would block the event loop for half a
second, so this module yields the text in small pieces instead.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum
from itertools import accumulate
from typing import Final, NamedTuple

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

_SHORTEST_S: Final = 0.0005  # enough for most requests
BUCKETS_S: Final = (_SHORTEST_S, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper limits, in seconds."""

_SAMPLES_A_PIECE: Final = 100
_ESCAPES: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class Kind(Enum):
    """The metric type in Prometheus' format."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    UNTYPED = "untyped"


class Sample(NamedTuple):
    """One value. `labels` is text such as `topic="orders",partition="0"`, or empty."""

    value: float
    labels: str = ""
    suffix: str = ""  # after the family's name, in histograms


class Family(NamedTuple):
    """All samples with one name. They are computed when the text is made."""

    name: str
    kind: Kind
    documentation: str
    samples: Iterable[Sample]


def gauge(name: str, documentation: str, *samples: Sample | int | float) -> Family:
    """Returns a gauge with samples that are known already. A number has no labels."""
    return Family(name, Kind.GAUGE, documentation, [_sample(sample) for sample in samples])


def counter(name: str, documentation: str, *samples: Sample | int | float) -> Family:
    """Returns a counter with samples that are known already. A number has no labels."""
    return Family(name, Kind.COUNTER, documentation, [_sample(sample) for sample in samples])


def _sample(given: Sample | int | float) -> Sample:
    return given if isinstance(given, Sample) else Sample(given)


def label(name: str, value: object) -> str:
    """Returns the text of one label. Separate several of them by commas."""
    return f'{name}="{str(value).translate(_ESCAPES)}"'


def text_of(family: Family) -> Iterator[str]:
    """Yields the lines of one family, in pieces of at most about 10 KB. A family without samples has none."""
    header = f"# HELP {family.name} {family.documentation}\n# TYPE {family.name} {family.kind.value}\n"
    lines = [header]
    for value, labels, suffix in family.samples:
        lines.append(
            f"{family.name}{suffix}{{{labels}}} {value!r}\n" if labels else f"{family.name}{suffix} {value!r}\n"
        )
        if len(lines) >= _SAMPLES_A_PIECE:
            yield "".join(lines)
            lines.clear()
    if lines and lines != [header]:
        yield "".join(lines)


class Histogram:
    """Counts durations by their length."""

    __slots__ = ("_counts", "total_s")

    def __init__(self) -> None:
        self._counts = [0] * (len(BUCKETS_S) + 1)
        self.total_s = 0.0

    def observe(self, duration_s: float) -> None:
        self._counts[0 if duration_s <= _SHORTEST_S else bisect_left(BUCKETS_S, duration_s)] += 1
        self.total_s += duration_s

    @property
    def count(self) -> int:
        return sum(self._counts)

    def samples(self, labels: str = "") -> Iterator[Sample]:
        """Yields the samples of a family of kind HISTOGRAM."""
        prefix = f"{labels}," if labels else ""
        *limited, count = accumulate(self._counts)
        for limit, below in zip(BUCKETS_S, limited, strict=True):
            yield Sample(below, f'{prefix}le="{limit}"', "_bucket")
        yield Sample(count, f'{prefix}le="+Inf"', "_bucket")
        yield Sample(self.total_s, labels, "_sum")
        yield Sample(count, labels, "_count")

    def quantiles_ms(self, wanted: Sequence[float]) -> list[float]:
        """Estimates these quantiles of all durations from the buckets, in milliseconds. 0 without any."""
        *_, count = below = [*accumulate(self._counts)]
        return [1000 * self._duration_at(rank * count, below) for rank in wanted]

    def _duration_at(self, position: float, below: Sequence[int]) -> float:
        """Estimates the duration at a position among all durations.

        Within a bucket, durations count as evenly spread, as in Prometheus' histogram_quantile.
        """
        place = bisect_left(below, position)
        if not below[-1] or place >= len(BUCKETS_S):
            return BUCKETS_S[-1] if below[-1] else 0.0
        lower = BUCKETS_S[place - 1] if place else 0.0
        before = below[place - 1] if place else 0
        share = (position - before) / (below[place] - before) if below[place] > before else 0.0
        return lower + (BUCKETS_S[place] - lower) * share
