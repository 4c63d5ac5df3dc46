"""Decides which of the sampled series show a leak. Pure.

A process that ran from start to end is judged by its own trend after a warm-up. A process that was restarted again and
again is compared with its earlier lives at the same age.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Final

from campaigns.soak.trend import Point, Tolerance, Trend, at_same_age, block_medians, trend

WARM_UP_SHARE: Final = 0.6
FILLED_RUN_S: Final = 150 * 60.0
"""In a run of this length, the bounded tables fill during the warm-up. In a shorter one, memory may still grow."""
GROWTH_MAX: Final = 0.02
"""Of the resident memory of a node that was never restarted, in the last hour."""
OF_MEMORY: Final = ("resident memory", "anonymous memory", "allocated blocks")
_HOUR_S: Final = 3600.0
_WINDOW_SHARE: Final = 1 / 12
AGES_S: Final = (10.0, 35.0)
HEADING: Final = f"{'process':26}{'metric':20}{'lives':>6}{'level':>14}{'rise per hour':>16}{'at least':>16}"

type Lives = Sequence[Mapping[str, Sequence[Point]]]
"""The series of one node or client by metric, for each time that it was started."""

TOLERANCES: Final[Mapping[str, Tolerance]] = {
    "resident memory": Tolerance(2e6, GROWTH_MAX),
    "anonymous memory": Tolerance(2e6, GROWTH_MAX),
    "allocated blocks": Tolerance(3000, GROWTH_MAX),
    "file descriptors": Tolerance(3),
    "tasks": Tolerance(3),
    "threads": Tolerance(2),
}
"""How much each metric may rise over the time that is judged."""


@dataclass(frozen=True, slots=True)
class Finding:
    """The result for one metric of one process. `trend` is None if there were too few samples."""

    process: str
    metric: str
    lives: int
    trend: Trend | None

    @property
    def rises(self) -> bool:
        return self.trend is not None and self.trend.rises

    def row(self) -> str:
        """Returns a line of the table under `HEADING`."""
        assert self.trend is not None
        figures = f"{self.trend.level:14,.0f}{3600 * self.trend.slope:16,.0f}{3600 * self.trend.slope_low:16,.0f}"
        return f"  {self.process:24}{self.metric:20}{self.lives:6}{figures}{'  LEAKS' if self.rises else ''}"


def warm_up_s(duration_s: float) -> float:
    """Returns how much of the beginning of a run is ignored."""
    return WARM_UP_SHARE * min(duration_s, FILLED_RUN_S)


def last_span_s(duration_s: float) -> float:
    """Returns an hour, or what follows the warm-up if that is less."""
    return min(_HOUR_S, duration_s - warm_up_s(duration_s))


def levels(points: Sequence[Point], span_s: float) -> tuple[float, float]:
    """Returns the level of a series `span_s` before its end, and at its end. For an hour, each is the median of the
    five minutes up to then, because memory rises and falls with each snapshot and each fault.
    """

    def level_at(end_s: float) -> float:
        earlier = [point for point in points if point[0] <= end_s] or [points[0]]
        return median(value for second, value in earlier if second >= earlier[-1][0] - span_s * _WINDOW_SHARE)

    return level_at(points[-1][0] - span_s), level_at(points[-1][0])


def find_leaks(processes: Mapping[str, Lives], duration_s: float) -> list[Finding]:
    """Returns a finding for each process and metric that has samples."""
    return [
        Finding(process, metric, len(series), trend(_points(series, warm_up_s(duration_s)), tolerance))
        for process, lives in processes.items()
        for metric, tolerance in TOLERANCES.items()
        if (series := [life[metric] for life in lives if life.get(metric)])
    ]


def _points(series: Sequence[Sequence[Point]], after_s: float) -> list[Point]:
    if len(series) > 1:
        return [point for point in at_same_age(series, AGES_S) if point[0] >= after_s]
    began = series[0][0][0]
    return block_medians([point for point in series[0] if point[0] >= began + after_s])
