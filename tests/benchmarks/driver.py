"""Runs rows on all sides in turn, round after round.

Rows with the same kind of cluster share one, and each round starts new clusters. Clusters of one broker run at the same
time, so that each row is measured on all sides within a short time: the speed of a shared machine can change within
minutes. Larger clusters have the machine to themselves, and so do those of rows that must be undisturbed.
"""

import itertools
import resource
import time
import traceback
from collections.abc import Callable, Iterable, Mapping, Sequence

from benchmarks.results import RowResult, number
from benchmarks.row import Row, Side, Work, log
from benchmarks.usage import wait_until_quiet


class Driver:
    """Collects the samples. An exception fails the row, but not the run, because other rows may have taken hours."""

    def __init__(
        self,
        rows: Sequence[Row],
        sides: Sequence[Side],
        scale: float,
        earlier: Mapping[str, RowResult],
        save: Callable[[Mapping[str, RowResult]], None],
    ) -> None:
        """Goes on from `earlier` results, whose rounds are not repeated. Calls `save` after each run of a row."""
        self._rows = rows
        self._sides = sides
        self._scale = scale
        self._save = save
        self.results = {
            row.key: earlier.get(row.key) or RowResult(" ".join((row.run.__doc__ or "").split())) for row in rows
        }
        self.failures: list[str] = []
        """Those of this run. The results have the earlier ones too."""

    def run(self, rounds: int, minutes: float | None, only: Sequence[Row] = ()) -> None:
        """Runs this many rounds, or as many as fit into `minutes` if that is given. By default, it runs all rows."""
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # for nodes with thousands of partitions
        began = time.monotonic()
        for done in itertools.count(1):
            self._run_round(done, only or self._rows, self._sides if done % 2 else self._sides[::-1])
            minutes_after_next = (time.monotonic() - began) / 60 * (done + 1) / done
            if done >= rounds if minutes is None else minutes_after_next > minutes:
                return

    def _run_round(self, round_number: int, rows: Sequence[Row], sides: Sequence[Side]) -> None:
        for group in _groups(rows):
            shares_machine = group[0].brokers == 1 and not group[0].undisturbed
            for together in [sides] if shares_machine else [[side] for side in sides]:
                runs = [
                    (row, side)
                    for row, side in itertools.product(group, together)
                    if side.runs(row) and self.results[row.key].rounds.get(side.name, 0) < round_number
                ]
                self._run_group(round_number, runs)

    def _run_group(self, round_number: int, runs: Iterable[tuple[Row, Side]]) -> None:
        works: dict[str, Work] = {}
        try:
            for row, side in runs:
                log(f"round {round_number}: {row.key} on {side.name}")
                try:
                    if side.name not in works:
                        works[side.name] = self._start(row, side)
                    wait_until_quiet([pid for name, work in works.items() if name != side.name for pid in work.pids()])
                    self._run_row(row, works[side.name])
                except Exception as error:  # noqa: BLE001 - see the class
                    traceback.print_exception(error)
                    message = f"{side.name}: {type(error).__name__}: {error}"
                    self.results[row.key].errors.append(message)
                    self.failures.append(f"{row.key} failed on {message}")
                    if side.name in works:
                        works.pop(side.name).close()  # it may be broken, so the next row gets a new cluster
                self._save(self.results)
        finally:
            for work in works.values():
                work.close()

    def _start(self, row: Row, side: Side) -> Work:
        work = side.start_cluster(row.brokers) if row.brokers else Work(side)
        work.scale = self._scale
        return work

    def _run_row(self, row: Row, work: Work) -> None:
        """The samples count only if the row passes all its checks."""
        if row.warm and not work.is_warm:
            work.warm_up()
        samples = []
        for sample in row.run(work):
            log(f"{work.side.name} {row.key}, {sample.figure}: {number(sample.value)} {sample.unit}")
            samples.append(sample)
        if not row.alone:
            work.delete_topics()
        result = self.results[row.key]
        for figure, value, unit in samples:
            result.add(figure, unit, work.side.name, value)
        result.rounds[work.side.name] = result.rounds.get(work.side.name, 0) + 1


def _groups(rows: Iterable[Row]) -> list[list[Row]]:
    """Groups the rows that can share a cluster."""
    groups: dict[object, list[Row]] = {}
    for row in rows:
        has_own_cluster = row.alone or not row.brokers
        kind = (row.brokers, row.klamm_only, row.undisturbed)
        groups.setdefault(row.key if has_own_cluster else kind, []).append(row)
    return list(groups.values())
