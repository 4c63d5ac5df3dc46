"""Decides which of the sampled series show a leak. Pure.

A process that ran from start to end is judged by its own trend after a warm-up. A process that was restarted again and
again is compared with its earlier lives at the same age.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from campaigns.soak.trend import Point, Tolerance, Trend, at_same_age, block_medians, trend

WARM_UP_SHARE: Final = 0.3
WARM_UP_S_MAX: Final = 240.0
AGES_S: Final = (10.0, 35.0)
HEADING: Final = f"{'process':26}{'metric':20}{'lives':>6}{'level':>14}{'rise per hour':>16}{'at least':>16}"

Lives = Sequence[Mapping[str, Sequence[Point]]]
"""The series of one node or client by metric, for each time that it was started."""

TOLERANCES: Final[Mapping[str, Tolerance]] = {
    "resident memory": Tolerance(2e6, 0.015),
    "anonymous memory": Tolerance(2e6, 0.015),
    "allocated blocks": Tolerance(3000, 0.015),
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
    return min(WARM_UP_SHARE * duration_s, WARM_UP_S_MAX)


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
