"""`klamm logs` on the folder of a cluster that is not running."""

from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from klamm.cli import logs as logs_module
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster


def write(process: str, *lines: tuple[int | None, str], mode: str = "a") -> None:
    """Each line has the second at which it was logged, or None."""
    Path(".klamm", process).mkdir(exist_ok=True)
    with Path(".klamm", process, "log.txt").open(mode) as file:
        for second, text in lines:
            print(text if second is None else f"2030-01-01 12:00:{second:02},000 INFO {text}", file=file)


def logs(*arguments: str, **variables: str) -> list[str]:
    done = run_klamm("logs", *arguments, environment=variables, is_known=True)
    assert done.returncode == 0, done.stderr
    return [line.split()[-1] for line in done.stdout.splitlines()]


@pytest.fixture(autouse=True)
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The third broker has no log yet."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("KLAMM_BOOTSTRAP_SERVERS", raising=False)
    StandingCluster.create(Path(".klamm"), ClusterPlan(3, 1, combined=True))
    write("node-1", (1, "a"), (None, "traceback"), (4, "d"))
    write("broker-2", (2, "b"), (3, "c"))


def test_lines_are_merged_by_time_and_a_traceback_stays_with_its_line() -> None:
    assert logs() == ["a", "traceback", "b", "c", "d"]
    assert logs("-n", "2") == ["c", "d"]
    assert logs("--tail", "0") == []


def test_nodes_are_chosen_by_name_or_number() -> None:
    assert logs("2") == logs("broker-2") == ["b", "c"]
    assert logs("node-1") == logs("controller-1", "broker-1") == ["a", "traceback", "d"]
    refused = run_klamm("logs", "9", is_known=True)
    assert refused.returncode == 2 and "broker-2" in refused.stderr


def test_following_shows_new_files_and_those_that_were_emptied(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = [("broker-2", (5, "e"), "a"), ("broker-3", (6, "f"), "a"), ("broker-2", (7, "g"), "w")]

    def wait(_: float) -> None:
        if not steps:
            raise KeyboardInterrupt
        process, line, mode = steps.pop(0)
        write(process, line, mode=mode)

    monkeypatch.setattr(logs_module, "sleep", wait)
    assert logs("-f", "-n", "1") == ["d", "e", "f", "g"]


def test_another_cluster_is_refused_but_the_address_of_this_one_is_not() -> None:
    assert logs("2", KLAMM_BOOTSTRAP_SERVERS="localhost:9192") == ["b", "c"]
    refused = run_klamm("logs", "--brokers", "there:9192", is_known=True)
    assert (refused.returncode, refused.stdout) == (1, "") and "journalctl" in refused.stderr
    assert "there is no cluster" in run_klamm("logs", "--folder", "other", is_known=True).stderr


def test_no_line_is_missed_or_repeated_when_a_log_is_rotated() -> None:
    path = Path(".klamm", "broker-3", "log.txt")
    write("broker-3", (1, "first"))
    followed = logs_module._LogFile(path)
    assert len(followed.new_lines(None)) == 1
    write("broker-3", (2, "second"))
    path.rename(f"{path}.1")
    write("broker-3", (3, "third"), (4, "fourth"), (5, "fifth"))
    assert [line.split()[-1] for _, line in followed.new_lines(None)] == ["second", "third", "fourth", "fifth"]
    assert followed.new_lines(None) == []
    assert logs("broker-3", "--last", "4") == ["second", "third", "fourth", "fifth"]
