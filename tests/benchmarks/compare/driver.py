"""Runs rows against each of several systems by turns, round after round.

Rows with the same number of brokers share a cluster, and each round starts new clusters. With one broker, the clusters
of all systems are up at the same time. A cluster is warmed up (`Work.warm_up`) before its first row that measures
throughput, latency or processor time.
"""

from __future__ import annotations

import resource
import sys
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.environment import environment
from benchmarks.compare.results import RowResult
from benchmarks.compare.row import Row, Sample, Work
from benchmarks.compare.rows_cost import await_quiet, resident_memory
from benchmarks.compare.systems import OVER_TLS, SYSTEMS, Cluster, MakeCluster
from contract.kafka_tools import NoKafkaToolsError

IDLE_SECONDS: Final = 5.0
MEMORY: Final = "7"


class Driver:
    """Keeps the samples, and calls `on_group` each time that rows which share a cluster have run on every system.

    An exception from a row is recorded as the failure of that row, one from a cluster as the failure of all rows that
    needed it. It never ends the run: the other rows may have taken hours.
    """

    def __init__(
        self, rows: Sequence[Row], scale: float, systems: Mapping[str, MakeCluster] = SYSTEMS, turns: int = 1
    ) -> None:
        """The rows run in the given order, and the first system is the first in the first round.

        With more than one of `turns`, all clusters run side by side, and each row runs so often on each of them in a
        round. That is not so for a row that needs a cluster for itself.
        """
        self._turns = turns
        self._rows = rows
        self._scale = scale
        self._systems = systems
        now = datetime.now(UTC).isoformat(timespec="seconds")
        machine = environment()
        self._results = {
            row.key: RowResult(now, scale, machine, systems=list(systems), how=f"{row.title}. {row.how}")
            for row in self._rows
        }

    def resume(self, earlier: Mapping[str, RowResult]) -> None:
        """Keeps the samples of earlier rounds, if they are of the same work, machine and build."""
        for key, new in self._results.items():
            old = earlier.get(key)
            if old is not None and old.is_whole and new.is_whole and old.environment == new.environment:
                self._results[key] = replace(deepcopy(old), measured=new.measured)

    @property
    def results(self) -> dict[str, RowResult]:
        """By the key of the row: of those that have had a round."""
        return {key: result for key, result in self._results.items() if result.rounds}

    def run(self, rounds: int | None, on_group: Callable[[], None]) -> None:
        """Runs this many rounds of all rows, or each row's default. Every second round reverses the systems' order."""
        _allow_many_files()
        rounds_of = {row.key: rounds or row.rounds for row in self._rows}
        rounds_max = max(rounds_of.values())
        for number in range(rounds_max):
            rows = [row for row in self._rows if number < rounds_of[row.key]]
            for group in _groups(rows):
                systems = list(self._systems)[:: 1 if self._results[group[0].key].rounds % 2 == 0 else -1]
                what = f"rows {' '.join(row.key for row in group)}"
                if rounds_max > 1:
                    what = f"round {number + 1} of {rounds_max}: {what}"
                if group[0].brokers == 1 or (self._turns > 1 and not group[0].alone):
                    _log(f"{what}, {' and '.join(systems)} side by side")
                    self._run_side_by_side(systems, group)
                else:
                    for system in systems:
                        _log(f"{what}, {system}")
                        self._run_group(system, group)
                for row in group:
                    self._results[row.key].rounds += 1
                on_group()

    @property
    def failed(self) -> bool:
        """True if a row went wrong anywhere."""
        return any(result.errors for result in self._results.values())

    def _run_group(self, system: str, group: Sequence[Row]) -> None:
        """A failed row may leave a broken cluster: those after it get another."""
        left = list(group)
        while left:
            work = self._start(system, left)
            if work is None:
                return
            try:
                while left and self._run_row(left.pop(0), work):
                    pass
            finally:
                _close(work.cluster)

    def _run_side_by_side(self, systems: Sequence[str], group: Sequence[Row]) -> None:
        """A cluster of each system at once, and each row on one after the other: the speed of a shared machine may
        change within minutes. The one that waits takes a few hundredths of a processor.
        """
        works: dict[str, Work | None] = {}
        try:
            for system in systems:
                works[system] = self._start(system, group)
            steps = [row for row in group for _ in range(1 if row.alone else self._turns)]
            for number, row in enumerate(steps):
                for system in reversed(systems) if self._turns > 1 and number % 2 else systems:
                    work = works[system]
                    if work is None:
                        continue
                    others = [other.cluster for other in works.values() if other is not None and other is not work]
                    await_quiet([pid for cluster in others for pid in cluster.pids()])
                    if not self._run_row(row, work):  # which may have left it broken
                        works[system] = None
                        _close(work.cluster)
                        if left := steps[number + 1 :]:
                            works[system] = self._start(system, left)
        finally:
            for work in works.values():
                if work is not None:
                    _close(work.cluster)

    def _start(self, system: str, rows: Sequence[Row]) -> Work | None:
        """A cluster that has taken a record; if it does not come to that, there is a second try with a new one. None,
        and why is noted for these rows, if there can be none.
        """
        try:
            try:
                return self._start_once(system, rows)
            except NoKafkaToolsError:
                raise
            except Exception as error:  # noqa: BLE001 - see the class
                _log(f"{system} did not start and is tried once more: {_describe(error)}")
                return self._start_once(system, rows)
        except NoKafkaToolsError as error:
            for row in rows:
                self._results[row.key].missing[system] = str(error)
        except Exception as error:  # noqa: BLE001 - see the class
            for row in rows:
                self._fail(row, system, error)
        return None

    def _start_once(self, system: str, rows: Sequence[Row]) -> Work:
        cluster = (OVER_TLS if rows[0].over_tls else self._systems)[system](rows[0].brokers)
        try:
            work, began = Work(cluster, self._scale), time.monotonic()
            cluster.start()
            loads.first_record(cluster.servers, "first", len(cluster.addresses))
            work.start_seconds = time.monotonic() - began
            _log(f"{system} took its first record after {work.start_seconds:.2f} s")
            if any(row.key == MEMORY for row in rows):
                time.sleep(IDLE_SECONDS)
                work.memory_at_start = resident_memory(cluster.pids())
            return work
        except BaseException:
            _close(cluster)
            raise

    def _run_row(self, row: Row, work: Work) -> bool:
        """False if it failed."""
        try:
            if row.needs_warmth and not work.is_warm:
                work.row = "warm-up"
                work.warm_up()
            self._measure(row, work)
        except Exception as error:  # noqa: BLE001 - see the class
            self._fail(row, work.cluster.name, error)
            return False
        return True

    def _measure(self, row: Row, work: Work) -> None:
        """Its samples count once it has done all that it checks, or at once if it counts in parts."""
        work.row, began, samples, is_done = row.key, time.monotonic(), list[Sample](), False
        try:
            for sample in row.run(work):
                work.note(f"{sample.figure}: {sample.value:,.2f} {row.unit_of(sample.figure)}")
                samples.append(sample)
            if not row.alone:
                work.delete_topics()
            is_done = True
        finally:
            result = self._results[row.key]
            result.seconds += time.monotonic() - began
            for sample in samples if is_done or row.in_parts else ():
                result.add(sample.figure, sample.side or work.cluster.name, sample.value)
                result.units[sample.figure] = row.unit_of(sample.figure)

    def _fail(self, row: Row, system: str, error: Exception) -> None:
        _log(f"row {row.key} FAILED: {system}: {_describe(error)}")
        traceback.print_exception(error)
        self._results[row.key].errors.append(f"{system}: {_describe(error)}")


def _close(cluster: Cluster) -> None:
    """What a cluster leaves behind does not undo what was measured on it."""
    try:
        cluster.close()
    except Exception as error:  # noqa: BLE001 - see Driver
        _log(f"{cluster.name} was not closed in order: {_describe(error)}")


def _describe(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"


def _groups(rows: Sequence[Row]) -> list[list[Row]]:
    """Rows that may share a cluster."""
    shared: dict[tuple[int, bool], list[Row]] = {}
    for row in rows:
        if not row.alone:
            shared.setdefault((row.brokers, row.over_tls), []).append(row)
    return [*shared.values(), *([row] for row in rows if row.alone)]


def _allow_many_files() -> None:
    """The nodes inherit it: thousands of partitions have thousands of files."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _log(what: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {what}", file=sys.stderr, flush=True)
