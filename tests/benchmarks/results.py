"""The samples of each row, by figure and side: how they are stored as JSON, and how they are shown in the terminal."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median
from typing import Final

KLAMM: Final = "klamm"
BEFORE: Final = "before"
SYNCING_KAFKA: Final = "kafka with syncs"
KAFKA: Final = "kafka without syncs"


@dataclass(slots=True)
class RowResult:
    """All rounds of one row."""

    how: str
    """How the row is measured, for readers of the file."""
    rounds: dict[str, int] = field(default_factory=dict)
    """How many runs each side has finished without an error."""
    figures: dict[str, dict[str, list[float]]] = field(default_factory=dict)
    """The samples by figure and side, in the order in which they were measured."""
    units: dict[str, str] = field(default_factory=dict)
    """The unit of each figure."""
    errors: list[str] = field(default_factory=list)
    """One message for each run that failed. Such a run has no samples."""

    def add(self, figure: str, unit: str, side: str, value: float) -> None:
        """Adds one sample."""
        self.figures.setdefault(figure, {}).setdefault(side, []).append(value)
        self.units[figure] = unit

    def ratios(self, figure: str, other: str) -> list[float]:
        """Divides each of Klamm's samples by the other side's sample from the same round, because the speed of a shared
        machine changes between rounds. After a failed run the samples cannot be paired, so the medians are divided.
        """
        ours, theirs = (self.figures[figure].get(side, []) for side in (KLAMM, other))
        if not ours or not theirs:
            return []
        pairs = [(median(ours), median(theirs))] if self.errors else zip(ours, theirs, strict=True)
        return [dividend / divisor for dividend, divisor in pairs if divisor]


def number(value: float) -> str:
    """Formats a number with three significant digits, or with all digits before the point."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def spread(samples: Sequence[float]) -> str:
    """Formats the median, and the lowest and highest sample if there are several."""
    if not samples:
        return "-"
    return number(median(samples)) + (f" ({number(min(samples))}..{number(max(samples))})" if len(samples) > 1 else "")


def columns(sides: Sequence[str]) -> list[str]:
    """Returns the head of the table. The first side is Klamm."""
    return ["row", "figure", "unit", *sides, *(f"{KLAMM} / {other}" for other in sides[1:])]


def lines(results: Mapping[str, RowResult], sides: Sequence[str]) -> Iterator[list[str]]:
    """Yields a line of the table for each figure."""
    for key, result in results.items():
        for figure, samples in result.figures.items():
            measured = [spread(samples.get(side, ())) for side in sides]
            ratios = [spread(result.ratios(figure, other)) for other in sides[1:]]
            yield [key, figure, result.units[figure], *measured, *ratios]


def load(path: Path) -> tuple[dict[str, str], dict[str, RowResult]]:
    """Returns the environment, and the results by the key of their row."""
    content = json.loads(path.read_text(encoding="utf-8"))
    return content["environment"], {key: RowResult(**row) for key, row in content["rows"].items()}


def save(path: Path, environment: Mapping[str, str], results: Mapping[str, RowResult]) -> None:
    """Replaces the file atomically."""
    path.parent.mkdir(parents=True, exist_ok=True)
    content = {"environment": environment, "rows": {key: asdict(row) for key, row in results.items()}}
    new = path.with_suffix(".new")
    new.write_text(json.dumps(content, indent=1) + "\n", encoding="utf-8")
    new.replace(path)
