"""The chart of the comparison with Apache Kafka, as plain SVG."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final
from xml.sax.saxutils import escape

from benchmarks.results import number

# These colors are readable on a light and on a dark page.
STYLE: Final = (
    "text{font:12px system-ui,sans-serif;fill:#444}.title{font-size:15px;font-weight:600}.end{text-anchor:end}"
    ".middle{text-anchor:middle}.axis{stroke:#999}.grid{stroke:#9995}"
    ".synced{fill:#2a78d6}.unsynced{fill:#d9822b}"
    "@media(prefers-color-scheme:dark){text{fill:#ccc}}"
)
BAR: Final = 13
LINE: Final = 36
LABELS: Final = 430
WIDTH: Final = 900


@dataclass(frozen=True, slots=True)
class Bars:
    """How many times better Klamm is in one figure than Kafka with syncs, and than Kafka without."""

    label: str
    synced: float
    unsynced: float


def bar_chart(title: str, bars: Sequence[Bars]) -> str:
    """Draws bars that go from 1 to the right where Klamm is ahead, and to the left where it is behind."""
    top, bottom = 76, 30
    height = top + LINE * len(bars) + bottom
    values = [times for pair in bars for times in (pair.synced, pair.unsynced)]
    low, high = min([0.5, *values]) / 1.1, max([2.0, *values]) * 1.6

    def x(value: float) -> float:
        return LABELS + (WIDTH - LABELS - 20) * math.log(value / low) / math.log(high / low)

    parts = [_text(10, 22, title, "title")]
    parts += [_text(10, 40, "Below 1, Klamm is worse. Logarithmic scale. Clients and all brokers share one machine.")]
    for left, kind, name in ((10, "synced", "against Kafka with syncs"), (210, "unsynced", "against Kafka without")):
        parts += [_bar(left, left + BAR, 50, kind), _text(left + BAR + 5, 61, name)]
    for mark in _marks(low, high):
        parts.append(_line(x(mark), top, x(mark), height - bottom, "axis" if mark == 1 else "grid"))
        parts.append(_text(x(mark), height - bottom + 16, f"{mark:g}", "middle"))
    for place, pair in enumerate(bars):
        middle = top + LINE * (place + 0.5)
        parts.append(_text(LABELS - 10, middle + 4, pair.label, "end"))
        for kind, times, y in (("synced", pair.synced, middle - BAR), ("unsynced", pair.unsynced, middle)):
            start, end = sorted((x(1.0), x(times)))
            parts += [_bar(start, end, y, kind), _text(end + 5, y + BAR - 2, number(times))]
    return _document(WIDTH, height, title, parts)


def _marks(low: float, high: float) -> list[float]:
    decades = range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1)
    return [step * 10.0**power for power in decades for step in (1, 2, 5) if low <= step * 10.0**power <= high]


def _text(x: float, y: float, what: str, kind: str = "") -> str:
    marked = f' class="{kind}"' if kind else ""
    return f'<text{marked} x="{x:.1f}" y="{y:.1f}">{escape(what)}</text>'


def _bar(left: float, right: float, y: float, kind: str) -> str:
    return f'<rect class="{kind}" x="{left:.1f}" y="{y:.1f}" width="{right - left:.1f}" height="{BAR}"/>'


def _line(x1: float, y1: float, x2: float, y2: float, kind: str) -> str:
    return f'<line class="{kind}" x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}"/>'


def _document(width: float, height: float, title: str, parts: Sequence[str]) -> str:
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="{width:.0f}" height="{height:.0f}" role="img">'
    return "\n".join([head, f"<title>{escape(title)}</title>", f"<style>{STYLE}</style>", *parts, "</svg>", ""])
