"""An earlier build beside this one: its environment, its cluster in another process, the rounds and their ratios."""

from __future__ import annotations

import io
import json
import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest
from benchmarks.compare import klamm_cluster
from benchmarks.compare.builds import __main__ as program
from benchmarks.compare.builds import build as build_module
from benchmarks.compare.builds import goals, ratios, rows
from benchmarks.compare.builds.build import Build, earlier_build
from benchmarks.compare.builds.cluster import BuildCluster, BuildError
from benchmarks.compare.builds.ratios import BEFORE, NOW, PROCESSOR_TIME
from benchmarks.compare.compiled import COMPILED, INTERPRETED
from benchmarks.compare.results import RowResult
from benchmarks.compare.row import Row, Sample, Work
from benchmarks.compare.systems import KAFKA, MakeCluster
from benchmarks.compare.table import BY_KEY


def one_round(before: list[float], now: list[float], **others: list[float]) -> RowResult:
    return RowResult("2026-01-01", 1.0, {}, 1, figures={"it": {BEFORE: before, NOW: now, **others}})


# --- ratios ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "expected"), [("1", "2 (0.5 .. 3)"), ("6", "0.5 (0.333 .. 2)"), ("11", "0.5 (0.333 .. 2)")]
)
def test_a_ratio_above_one_is_better_whatever_the_unit(key: str, expected: str) -> None:
    rounds = [one_round([10.0], [20.0]), one_round([2.0, 2.0, 9.0], [6.0]), one_round([8.0], [4.0])]
    (line,) = ratios.cells(BY_KEY[key], rounds, with_kafka=False)
    assert line[3:] == ("8", "6", expected)


def test_less_processor_time_is_better() -> None:
    figures = {PROCESSOR_TIME: {BEFORE: [3.0], NOW: [2.0]}}
    (line,) = ratios.cells(BY_KEY["1"], [RowResult("", 1.0, {}, 1, figures=figures)], with_kafka=False)
    assert line[2:] == ("CPU s", "3", "2", "1.5 (once)")


def test_samples_are_compared_within_their_round_alone() -> None:
    """The machine became ten times slower, and a round failed: neither may change the ratio."""
    rounds = [one_round([100.0], [110.0]), one_round([10.0], [11.0]), one_round([], [5.0]), one_round([0.0], [1.0])]
    found = ratios.ratios([each.figures["it"] for each in rounds], more_is_better=True)
    assert list(found) == pytest.approx([1.1, 1.1])


def test_apache_kafka_has_a_column_if_it_was_asked_for() -> None:
    rounds = [one_round([1.0], [2.0], kafka=[3.0]), one_round([1.0], [2.0])]
    assert ratios.columns("a", "b", with_kafka=True)[3:] == ("before: a", "now: b", "ratio", "Apache Kafka")
    assert [line[3:] for line in ratios.cells(BY_KEY["1"], rounds, with_kafka=True)] == [("1", "2", "2 (2 .. 2)", "3")]
    assert [line[3:] for line in ratios.cells(BY_KEY["1"], [one_round([], [2.0])], with_kafka=True)] == [
        ("-", "2", "-", "-")
    ]


# --- the environment of a commit -------------------------------------------------------------------------------------


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """It has one commit, with a file `which` that has since changed."""
    git = ("git", "-C", str(tmp_path), "-c", "user.name=a", "-c", "user.email=a@b")
    (tmp_path / "which").write_text("earlier")
    for command in (("init", "--quiet"), ("add", "which"), ("commit", "--quiet", "--message=first")):
        subprocess.run([*git, *command], check=True)
    (tmp_path / "which").write_text("now")
    return tmp_path


@pytest.fixture
def installed(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """What was asked of pip; nothing is installed. Git works as ever."""
    commands: list[tuple[str, ...]] = []
    run = build_module._run

    def fake(*command: str | Path) -> str:
        if command[0] == "git":
            return run(*command)
        if "pip" in command:
            commands.append(tuple(map(str, command[command.index("--editable") + 1 :])))
        return ""

    monkeypatch.setattr(build_module, "_run", fake)
    return commands


def test_an_environment_is_made_once(repository: Path, installed: list[tuple[str, ...]]) -> None:
    first, second = earlier_build(BEFORE, "HEAD", repository), earlier_build(BEFORE, "HEAD", repository)
    assert first == second
    folder = repository / "build" / "before" / first.commit
    assert first.python == folder / "environment" / "bin" / "python"
    assert (folder / "source" / "which").read_text() == "earlier"
    ((source, *dependencies),) = installed
    assert source == str(folder / "source")
    assert any(each.startswith("grpcio==") for each in dependencies)
    assert not any(each.startswith("pytest") for each in dependencies), "it needs only what a cluster needs"


def test_an_environment_that_is_half_made_or_out_of_date_is_made_again(
    repository: Path, installed: list[tuple[str, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = earlier_build(BEFORE, "HEAD", repository).python.parents[2]
    (folder / build_module.MADE_WITH).unlink()
    earlier_build(BEFORE, "HEAD", repository)
    assert len(installed) == 2
    monkeypatch.setattr(build_module, "_dependencies", lambda: ["grpcio==99"])
    earlier_build(BEFORE, "HEAD", repository)
    assert installed[2:] == [(str(folder / "source"), "grpcio==99")]


def test_a_build_that_cannot_have_these_dependencies_gets_its_own(
    repository: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    asked: list[int] = []
    run = build_module._run

    def fake(*command: str | Path) -> str:
        if command[0] == "git":
            return run(*command)
        if "pip" in command:
            asked.append(len(command) - command.index("--editable") - 2)
            if asked[-1]:
                raise BuildError("they conflict")
        return ""

    monkeypatch.setattr(build_module, "_run", fake)
    earlier_build(BEFORE, "HEAD", repository)
    assert asked[0] > 0
    assert asked[1:] == [0]
    assert "they conflict" in capsys.readouterr().err


def test_an_unknown_commit_is_an_error(repository: Path) -> None:
    with pytest.raises(BuildError, match="no-such-commit"):
        earlier_build(BEFORE, "no-such-commit", repository)


# --- a cluster in another process ------------------------------------------------------------------------------------


def test_requests_are_answered_one_by_one(capsys: pytest.CaptureFixture[str]) -> None:
    class Cluster:
        servers = "nowhere:1"

        def kill(self, node: int) -> None:
            if node != 1:
                raise KeyError(node)

    requests = io.StringIO('["servers"]\n["kill", 1]\n["kill", 2]\n["servers"]\n')
    klamm_cluster.serve_requests(Cluster(), requests)  # type: ignore[arg-type]
    served, failed = {"result": "nowhere:1"}, {"error": "KeyError: 2"}
    assert [json.loads(line) for line in capsys.readouterr().out.splitlines()] == [
        served, {"result": None}, failed, served
    ]  # fmt: skip


@pytest.mark.integration
def test_a_cluster_of_another_environment_does_what_one_of_this_does() -> None:
    cluster = BuildCluster(BEFORE, Path(sys.executable), 1)
    try:
        assert list(cluster.addresses.values()) == [("127.0.0.1", int(cluster.servers.rpartition(":")[2]))]
        assert cluster.sdk_servers != cluster.servers
        cluster.start()
        assert cluster.active_controller() == 1
        first = cluster.pids()
        assert len(first) == 2, "the node and its launcher"
        cluster.kill(1)
        assert cluster.pids() == []
        assert not cluster.quorum_is_whole()
        cluster.start_node(1)
        assert cluster.pids() not in ([], first)
        with pytest.raises(BuildError, match=r"kill: .*7"):
            cluster.kill(7)
        cluster.stop()
    finally:
        cluster.close()
    cluster.close()


def test_a_build_without_such_a_cluster_is_an_error(capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(BuildError, match="has ended; its error is above"):
        BuildCluster(BEFORE, Path(sys.executable), -1)
    assert "ValueError: a cluster needs at least one controller" in capfd.readouterr().err


# --- the run ---------------------------------------------------------------------------------------------------------


class FakeDriver:
    """Notes what it is to run. This build is twice as fast."""

    runs: list[tuple[list[str], list[str]]]
    errors: list[str]

    def __init__(self, rows: Sequence[Row], scale: float, systems: Mapping[str, MakeCluster], turns: int) -> None:
        self.runs.append(([row.key for row in rows], list(systems)))
        others = {side: [scale / 2] for side in (COMPILED, INTERPRETED)}
        self.results = {row.key: one_round([scale], [2 * scale], **others) for row in rows}
        self.results[rows[0].key].errors = self.errors

    def run(self, rounds: int, _: Callable[[], None]) -> None:
        assert rounds == 1


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], int]:
    FakeDriver.runs, FakeDriver.errors = [], []
    monkeypatch.setattr(program, "Driver", FakeDriver)
    monkeypatch.setattr(program, "earlier_build", lambda side, commit, _: Build(side, commit, Path("python")))
    monkeypatch.setattr(program, "_start_once", lambda _: None)

    def main(arguments: str) -> int:
        monkeypatch.setattr(sys, "argv", ["builds", *shlex.split(arguments)])
        return program.main()

    return main


def test_builds_take_turns_in_being_first(run: Callable[[str], int], capsys: pytest.CaptureFixture[str]) -> None:
    assert run("73d7f18 --rounds 3 --rows '1 2 3 5'") == 0
    keys = ["1", "3", "2", "5"]
    assert FakeDriver.runs == [(keys, [BEFORE, NOW]), (keys, [NOW, BEFORE]), (keys, [BEFORE, NOW])]
    assert "2 (2 .. 2)" in capsys.readouterr().out


def test_apache_kafka_runs_only_if_asked_for(run: Callable[[str], int]) -> None:
    assert run("73d7f18 --rounds 2 --rows 6 --kafka") == 0
    assert [systems for _, systems in FakeDriver.runs] == [[BEFORE, NOW, KAFKA], [KAFKA, NOW, BEFORE]]


def test_rows_that_load_a_cluster_measure_its_processor_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Row 12 is one of them. It measures the SDK of this build, with the brokers of both."""
    read = iter([1.5, 4.0])
    monkeypatch.setattr(rows, "processor_seconds", lambda pids: next(read) if pids == [7] else None)
    monkeypatch.setattr(rows, "sdk_of_this_build", lambda _: iter([Sample("produce", 1.0)]))
    work = Work(SimpleNamespace(pids=lambda: [7]), 1.0)  # type: ignore[arg-type]
    start, sdk = rows.rows_for_builds({"12", "6"})
    assert start is BY_KEY["6"]
    assert list(sdk.run(work)) == [Sample("produce", 1.0), Sample(PROCESSOR_TIME, 2.5)]


def test_a_failed_row_and_an_unknown_one_are_reported(
    run: Callable[[str], int], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run("73d7f18 --rows klamm") == 2
    assert "no such row: klamm; there are producer-tool " in capsys.readouterr().err
    FakeDriver.errors = ["before: ClientError: on purpose"]
    assert run("73d7f18 --rounds 1 --rows 5") == 1
    assert "row 5 failed: before: ClientError: on purpose" in capsys.readouterr().out


# --- the goals -------------------------------------------------------------------------------------------------------


def test_without_rows_each_goal_runs_on_the_builds_that_have_it(
    run: Callable[[str], int], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(program, "kind_of_build", lambda _: COMPILED)
    assert run("d2510bbf --rounds 2") == 0
    assert FakeDriver.runs[:4] == [
        (["producer-cost"], [BEFORE, COMPILED, INTERPRETED]),
        (["producer-cost"], [INTERPRETED, COMPILED, BEFORE]),
        (["request-cost"], [BEFORE, COMPILED]),
        (["request-cost"], [COMPILED, BEFORE]),
    ]
    assert [keys for keys, _ in FakeDriver.runs[4::2]] == [["average-latency"], ["memory"]]
    assert "0.35" in capsys.readouterr().out
    assert run("73d7f18 --rounds 1") == 0
    assert "0.35" not in capsys.readouterr().out, "the goals refer to one build"


def test_a_compiled_build_of_other_sources_is_refused(
    run: Callable[[str], int], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(program, "kind_of_build", lambda _: "compiled from unknown sources")
    assert run("d2510bbf") == 1
    assert "make bench-build" in capsys.readouterr().err
    assert FakeDriver.runs == []


def test_a_goal_is_a_ratio_of_medians() -> None:
    pairs = (([10.0], [6.0]), ([20.0], [4.0]), ([8.0], [8.0]), ([], [1.0]))
    rounds = [one_round(before, [], compiled=compiled, interpreted=[]) for before, compiled in pairs]
    compiled, interpreted = goals.cells(goals.ROWS[0], rounds, with_goal=True)
    assert compiled[3:] == ("10", "6", "0.6", "0.6 (0.2 .. 1)", "at most 0.6", "yes")
    assert interpreted[3:] == ("-", "-", "-", "-", "at most 0.9", "not measured")
