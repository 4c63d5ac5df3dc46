"""`make bench-scaling`: measures workers and the growth of costs, and writes the results into
docs/operations/scaling.md.
"""

from __future__ import annotations

import argparse
import os
import platform
import sys
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from benchmarks.compare.charts import Panel, grid_of_charts
from benchmarks.compare.results import Spread, number
from benchmarks.compare.systems import KLAMM
from benchmarks.scaling import workers
from benchmarks.scaling.costs import CURVES, Curve, Point

PAGE: Final = Path(__file__).parents[3] / "docs" / "operations" / "scaling.md"
_END: Final = "<!-- up to here -->"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="of the comparison of workers")
    rounds = parser.parse_args().rounds
    when = f"{datetime.now(UTC):%Y-%m-%d}, on {os.cpu_count()} cores, with Python {platform.python_version()}"
    _write(
        "workers", [f"Median (lowest .. highest) of {rounds} rounds, {when}.", "", *_workers(workers.measure(rounds))]
    )
    measured = {}
    for curve in CURVES:
        print(f"measuring {curve.things} ...", file=sys.stderr, flush=True)
        measured[curve] = list(curve.points())
    _write("costs", [f"Median (lowest .. highest), {when}.", "", *_costs(measured)])
    rows = [
        [
            _panel(f"{curve.things}: {curve.processor_unit}", ((p.size, p.processor) for p in points))
            for curve, points in measured.items()
        ],
        [
            _panel(f"{curve.things}: MB", ((p.size, [p.memory_mb]) for p in points))
            for curve, points in measured.items()
        ],
    ]
    chart = grid_of_charts("Processor time and memory of all nodes", rows)
    PAGE.with_suffix(".svg").write_text(chart, encoding="utf-8")


def _workers(samples: Mapping[tuple[int, int], Sequence[workers.Sample]]) -> list[str]:
    lines = [
        "| in flight | workers | requests/s | ratio | broker, µs a request | client, µs a request | memory, MB |",
        "| --- | --- | --- | --- | --- | --- | --- |",
    ]
    for (in_flight, count), runs in sorted(samples.items()):
        ratios = [run.requests_per_s / one.requests_per_s for run, one in zip(runs, samples[in_flight, 1], strict=True)]
        cells = (
            Spread.of(run.requests_per_s for run in runs),
            "" if count == 1 else Spread.of(ratios),
            Spread.of(run.broker_us for run in runs),
            Spread.of(run.client_us for run in runs),
            number(runs[-1].memory_mb),
        )
        lines.append(f"| {in_flight} | {count} | {' | '.join(map(str, cells))} |")
    return lines


def _costs(measured: Mapping[Curve, Sequence[Point]]) -> list[str]:
    lines = ["| size | processor time | unit | memory, MB |", "| --- | --- | --- | --- |"]
    for curve, points in measured.items():
        for each in points:
            cells = (
                f"{each.size:,} {curve.things[: -1 if each.size == 1 else None]}",
                Spread.of(each.processor),
                curve.processor_unit,
            )
            lines.append(f"| {' | '.join(map(str, cells))} | {number(each.memory_mb)} |")
    return lines


def _panel(title: str, points: Iterable[tuple[int, Sequence[float]]]) -> Panel:
    return Panel(title, {KLAMM: [(size, spread) for size, samples in points if (spread := Spread.of(samples))]})


def _write(part: str, lines: Sequence[str]) -> None:
    """Replaces one generated part of the page, and prints it."""
    mark = f"<!-- {part}: written by make bench-scaling -->"
    before, rest = PAGE.read_text(encoding="utf-8").split(mark)
    PAGE.write_text("\n".join((before + mark, "", *lines, "", rest[rest.index(_END) :])), encoding="utf-8")
    print(*lines, sep="\n", flush=True)


if __name__ == "__main__":
    main()
