"""What two builds of Klamm did in the same rounds, as lines of a table."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Final

from benchmarks.compare.results import RowResult, Spread, number
from benchmarks.compare.row import Row
from benchmarks.compare.systems import KAFKA

BEFORE: Final = "before"
NOW: Final = "now"
NOTHING: Final = "-"
PROCESSOR_TIME: Final = "processor time of the servers"


def columns(before: str, now: str, *, with_kafka: bool) -> tuple[str, ...]:
    """The heads of the table."""
    kafka = ("Apache Kafka",) if with_kafka else ()
    return ("#", "work", "unit", f"{BEFORE}: {before}", f"{NOW}: {now}", "ratio", *kafka)


def cells(row: Row, rounds: Sequence[RowResult], *, with_kafka: bool) -> Iterator[tuple[str, ...]]:
    """A line for each figure: the medians of all samples, then the median of the rounds' ratios with their spread."""
    for figure in dict.fromkeys(figure for each in rounds for figure in each.figures):
        samples = [each.figures.get(figure, {}) for each in rounds]
        sides = [_median(samples, side) for side in (BEFORE, NOW, *([KAFKA] if with_kafka else []))]
        is_time = figure == PROCESSOR_TIME
        ratio = Spread.of(ratios(samples, more_is_better=row.more_is_better(figure) and not is_time))
        unit = "CPU s" if is_time else row.unit_of(figure)
        yield (row.key, f"{row.title}: {figure}", unit, *sides[:2], str(ratio or NOTHING), *sides[2:])


def ratios(rounds: Sequence[Mapping[str, Sequence[float]]], *, more_is_better: bool) -> Iterator[float]:
    """How many times better this build was, one ratio for each round in which both builds have samples.

    The speed of a shared machine changes from round to round. It changes less within one, so the samples of a round are
    compared with one another alone.
    """
    for samples in rounds:
        if samples.get(BEFORE) and samples.get(NOW):
            before, now = median(samples[BEFORE]), median(samples[NOW])
            better, worse = (now, before) if more_is_better else (before, now)
            if worse != 0:
                yield better / worse


def _median(rounds: Sequence[Mapping[str, Sequence[float]]], side: str) -> str:
    values = [value for samples in rounds for value in samples.get(side, ())]
    return number(median(values)) if values else NOTHING
