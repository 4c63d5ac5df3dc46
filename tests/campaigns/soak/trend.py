"""Decides whether a series trends up. Pure.

The slope is the Theil-Sen estimate, the median of the slopes between all pairs of points, which a few outliers do not
move. A series rises only if the slope's lower confidence bound (from Kendall's tau) is above zero, and the total rise
exceeds a tolerance. Both must still hold without the largest single step: a heap that grows once is no leak.

No test can tell a random walk from a leak. A rise below the tolerance is not seen, so longer runs find slower leaks.
"""

import itertools
import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

type Point = tuple[float, float]
"""Seconds, value."""

POINTS_MIN: Final = 6
BLOCKS_MAX: Final = 24
IN_A_BLOCK_MIN: Final = 3
QUANTILE: Final = 3.09
"""The one-sided 99.9 % quantile. It is so strict because a run judges many series."""


@dataclass(frozen=True, slots=True)
class Tolerance:
    """The rise that is ignored: the larger of an absolute amount and a share of the level."""

    absolute: float
    relative: float = 0.0  # to the level

    def at(self, level: float) -> float:
        """Returns the tolerance for a series at this level."""
        return max(self.absolute, self.relative * abs(level))


@dataclass(frozen=True, slots=True)
class Trend:
    """The result for one series. Slopes are per second."""

    level: float
    slope: float
    slope_low: float
    span_s: float
    rises: bool

    @property
    def rise(self) -> float:
        """The total rise over the time that was judged."""
        return self.slope * self.span_s


def trend(points: Sequence[Point], tolerance: Tolerance) -> Trend | None:
    """Judges points in any order. Returns None if there are too few."""
    ordered = sorted(points)
    if len(ordered) < POINTS_MIN or ordered[0][0] == ordered[-1][0]:
        return None
    level = statistics.median(value for _, value in ordered)
    span_s = ordered[-1][0] - ordered[0][0]
    slope, low = theil_sen(ordered)
    least = tolerance.at(level)
    rises = low > 0 and slope * span_s > least
    if rises:
        slope_without, low_without = theil_sen(_without_largest_step(ordered))
        rises = low_without > 0 and slope_without * span_s > least
    return Trend(level, slope, low, span_s, rises)


def theil_sen(points: Sequence[Point]) -> tuple[float, float]:
    """Returns the slope, and its lower bound with 99.9 % confidence if the noise of the points is independent."""
    slopes = sorted(
        (later[1] - earlier[1]) / (later[0] - earlier[0])
        for index, earlier in enumerate(points)
        for later in points[index + 1 :]
        if later[0] != earlier[0]
    )
    count = len(points)
    spread = QUANTILE * math.sqrt(count * (count - 1) * (2 * count + 5) / 18)
    return statistics.median(slopes), slopes[max(0, math.floor((len(slopes) - spread) / 2))]


def block_medians(points: Sequence[Point]) -> list[Point]:
    """Reduces a series to the medians of at most 24 blocks, because neighbouring samples are not independent."""
    ordered = sorted(points)
    blocks = min(BLOCKS_MAX, len(ordered) // IN_A_BLOCK_MIN)
    if blocks < 1 or ordered[0][0] == ordered[-1][0]:
        return list(ordered)
    began, span = ordered[0][0], ordered[-1][0] - ordered[0][0]
    groups: list[list[Point]] = [[] for _ in range(blocks)]
    for point in ordered:
        groups[min(blocks - 1, int(blocks * (point[0] - began) / span))].append(point)
    return [
        (statistics.median(second for second, _ in group), statistics.median(value for _, value in group))
        for group in groups
        if group
    ]


def at_same_age(incarnations: Sequence[Sequence[Point]], ages_s: tuple[float, float]) -> list[Point]:
    """Returns one point for each life that lasted through these ages: its start, and its median at these ages."""
    first, last = ages_s
    points = []
    for lived in incarnations:
        if not lived or lived[-1][0] - lived[0][0] < last:
            continue
        values = [value for second, value in lived if first <= second - lived[0][0] <= last]
        if values:
            points.append((lived[0][0], statistics.median(values)))
    return points


def _without_largest_step(points: Sequence[Point]) -> list[Point]:
    steps = [later[1] - earlier[1] for earlier, later in itertools.pairwise(points)]
    largest = max(steps)
    after = steps.index(largest) + 1
    return [(second, value - (largest if index >= after else 0.0)) for index, (second, value) in enumerate(points)]
