"""Keeps the results for the performance page until they are complete, so that they can be measured in parts."""

import hashlib
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from benchmarks import pages, results, table
from benchmarks.builds import FOLDER
from benchmarks.environment import environment
from benchmarks.results import RowResult
from benchmarks.row import Row
from harness.repository import ROOT

PAGE: Final = ROOT / "docs" / "internals" / "performance.md"
PROGRESS_FOLDER: Final = ROOT / FOLDER


class Publication:
    """Each machine, commit and scale has a file of its own, so a page never mixes them."""

    def __init__(self, page: Path, rounds: int, scale: float) -> None:
        self._page = page
        self._rounds = rounds
        self._environment = {**environment(), "rounds": str(rounds), "scale": f"{scale:g}"}
        digest = hashlib.sha256(json.dumps(self._environment).encode()).hexdigest()
        self.progress_file = PROGRESS_FOLDER / f"results-{digest[:8]}.json"
        self.results: dict[str, RowResult] = {}
        if self.progress_file.exists():
            _, self.results = results.load(self.progress_file)

    def save(self, new: Mapping[str, RowResult]) -> None:
        """Stores the results of these rows, and keeps those of the others."""
        self.results.update(new)
        results.save(self.progress_file, self._environment, self.results)

    def missing_rows(self) -> list[str]:
        """Returns the rows of the page that lack a round on some side."""
        return [row.key for row in table.PAGE if not self._is_complete(row.key)]

    def unsteady_rows(self) -> list[Row]:
        """Returns the rows whose samples differ so much that the median of a few rounds would be chance."""
        if self._rounds == 1:
            return []
        return [row for row in table.PAGE if row.key in self.results and pages.is_unsteady(row.key, self.results)]

    def write(self) -> None:
        """Writes the page, its chart and its samples. No row may be missing."""
        pages.write(self._page, self._environment, {row.key: self.results[row.key] for row in table.PAGE})

    def _is_complete(self, key: str) -> bool:
        rounds = self.results[key].rounds if key in self.results else {}
        wanted = pages.UNSTEADY_ROUNDS if table.BY_KEY[key] in self.unsteady_rows() else self._rounds
        return all(rounds.get(side, 0) >= wanted for side in pages.sides_of(key))
