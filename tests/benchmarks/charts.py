"""Charts as plain SVG: bars and ranges for the comparison with Apache Kafka, and curves for the page on sizing."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Final
from xml.sax.saxutils import escape

from benchmarks.results import number

# These colors are readable on a light and on a dark page.
STYLE: Final = (
    "text{font:12px system-ui,sans-serif;fill:#444}.title{font-size:15px;font-weight:600}.end{text-anchor:end}"
    ".middle{text-anchor:middle}.axis{stroke:#999}.grid{stroke:#9995}"
    ".klamm{fill:#2a78d6;stroke:#2a78d6}.behind{fill:#c2504d}.line{fill:none;stroke-width:2}"
    ".kafka{fill:#d9822b;stroke:#d9822b}"
    "@media(prefers-color-scheme:dark){text{fill:#ccc}}"
)
BAR: Final = 16
LINE: Final = 24
LABELS: Final = 430
WIDTH: Final = 900
PANEL_WIDTH: Final = 300
PANEL_HEIGHT: Final = 240


@dataclass(frozen=True, slots=True)
class Bar:
    """How many times better Klamm is in one figure."""

    label: str
    times: float


@dataclass(frozen=True, slots=True)
class Latencies:
    """The median, the 99th and the 99.9th percentile of both systems in one row, in milliseconds."""

    label: str
    klamm: Sequence[float]
    kafka: Sequence[float]


@dataclass(frozen=True, slots=True)
class Panel:
    """One curve, with the samples for each size on the horizontal axis."""

    title: str
    samples: Mapping[int, Sequence[float]]


def bar_chart(title: str, bars: Sequence[Bar]) -> str:
    """Draws bars that go from 1 to the right where Klamm is ahead, and to the left where it is behind."""
    top, bottom = 50, 30
    height = top + LINE * len(bars) + bottom
    values = [bar.times for bar in bars]
    low, high = min([0.5, *values]) / 1.1, max([2.0, *values]) * 1.6

    def x(value: float) -> float:
        return LABELS + (WIDTH - LABELS - 20) * math.log(value / low) / math.log(high / low)

    parts = [_text(10, 22, title, "title")]
    parts += [_text(10, 40, "Below 1, Klamm is worse. Logarithmic scale. Clients and all brokers share one machine.")]
    for mark in _marks(low, high):
        parts.append(_line(x(mark), top, x(mark), height - bottom, "axis" if mark == 1 else "grid"))
        parts.append(_text(x(mark), height - bottom + 16, f"{mark:g}", "middle"))
    for place, bar in enumerate(bars):
        y = top + LINE * place + (LINE - BAR) / 2
        left, right = sorted((x(1.0), x(bar.times)))
        kind = "klamm" if bar.times >= 1 else "behind"
        parts.append(_text(LABELS - 10, y + BAR - 4, bar.label, "end"))
        parts.append(f'<rect class="{kind}" x="{left:.1f}" y="{y:.1f}" width="{right - left:.1f}" height="{BAR}"/>')
        parts.append(_text(right + 5, y + BAR - 4, number(bar.times)))
    return _document(WIDTH, height, title, parts)


def range_chart(title: str, rows: Sequence[Latencies]) -> str:
    """Draws a line for each system from its median to its 99.9th percentile, with a dot at the 99th."""
    top = 50
    bottom = top + 2 * LINE * len(rows)
    left = 280
    values = [value for row in rows for value in (*row.klamm, *row.kafka)]
    low = min(values) / 1.2
    high = max(values) * 1.2

    def x(value: float) -> float:
        return left + (WIDTH - left - 120) * math.log(value / low) / math.log(high / low)

    parts = [_text(10, 22, title, "title")]
    parts += [_text(10, 40, "Lines go from the median to the 99.9th percentile. The dot and the number are the 99th.")]
    for mark in _marks(low, high):
        parts.append(_line(x(mark), top, x(mark), bottom, "grid"))
        parts.append(_text(x(mark), bottom + 16, f"{mark:g} ms", "middle"))
    for place, row in enumerate(rows):
        middle = top + LINE * (2 * place + 1)
        parts.append(_text(left - 10, middle + 4, row.label, "end"))
        for name, percentiles, y in (("Klamm", row.klamm, middle - 8), ("Kafka", row.kafka, middle + 8)):
            p50, p99, p999 = percentiles
            parts.append(_line(x(p50), y, x(p999), y, f"{name.lower()} line"))
            parts.append(f'<circle class="{name.lower()}" cx="{x(p99):.1f}" cy="{y:.1f}" r="4"/>')
            parts.append(_text(x(p999) + 8, y + 4, f"{name} {number(p99)}"))
    return _document(WIDTH, bottom + 30, title, parts)


def grid_of_charts(title: str, rows: Sequence[Sequence[Panel]]) -> str:
    """Draws rows of curves through the medians, with a stroke from the lowest sample to the highest."""
    top = 35
    parts = [_text(10, 22, title, "title")]
    for row, panels in enumerate(rows):
        for place, panel in enumerate(panels):
            parts += [
                f'<g transform="translate({PANEL_WIDTH * place},{top + PANEL_HEIGHT * row})">',
                *_panel(panel),
                "</g>",
            ]
    return _document(PANEL_WIDTH * max(map(len, rows)), top + PANEL_HEIGHT * len(rows), title, parts)


def _panel(panel: Panel) -> Iterator[str]:
    left, right, top, bottom = 60, PANEL_WIDTH - 15, 25, PANEL_HEIGHT - 30
    positions = sorted(panel.samples)
    most = max(map(max, panel.samples.values())) * 1.05

    def x(position: int) -> float:
        return left + (right - left) * (positions.index(position) + 0.5) / len(positions)

    def y(value: float) -> float:
        return bottom - (bottom - top) * value / most

    yield _text((left + right) / 2, 15, panel.title, "middle")
    for mark in _even_marks(most):
        yield _line(left, y(mark), right, y(mark), "axis" if mark == 0 else "grid")
        yield _text(left - 5, y(mark) + 4, number(mark), "end")
    for position in positions:
        yield _text(x(position), bottom + 18, f"{position:,}", "middle")
    path = " ".join(f"{x(size):.1f},{y(median(samples)):.1f}" for size, samples in panel.samples.items())
    yield f'<polyline class="klamm line" style="fill:none" points="{path}"/>'
    for size, samples in panel.samples.items():
        yield _line(x(size), y(min(samples)), x(size), y(max(samples)), "klamm")
        yield f'<circle class="klamm" cx="{x(size):.1f}" cy="{y(median(samples)):.1f}" r="3"/>'


def _marks(low: float, high: float) -> list[float]:
    decades = range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1)
    return [step * 10.0**power for power in decades for step in (1, 2, 5) if low <= step * 10.0**power <= high]


def _even_marks(most: float) -> list[float]:
    """Returns 0 and two to five round numbers up to `most`."""
    step = 10.0 ** math.floor(math.log10(most))
    while most / step < 2:
        step /= 2 if step / 10.0 ** math.floor(math.log10(step)) in (1, 2) else 2.5
    while most / step > 5:
        step *= 2
    return [step * place for place in range(math.floor(most / step) + 1)]


def _text(x: float, y: float, what: str, kind: str = "") -> str:
    marked = f' class="{kind}"' if kind else ""
    return f'<text{marked} x="{x:.1f}" y="{y:.1f}">{escape(what)}</text>'


def _line(x1: float, y1: float, x2: float, y2: float, kind: str) -> str:
    return f'<line class="{kind}" x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}"/>'


def _document(width: float, height: float, title: str, parts: Sequence[str]) -> str:
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="{width:.0f}" height="{height:.0f}" role="img">'
    return "\n".join([head, f"<title>{escape(title)}</title>", f"<style>{STYLE}</style>", *parts, "</svg>", ""])
