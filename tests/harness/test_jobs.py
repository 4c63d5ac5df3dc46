"""Every test belongs to exactly one job, and `.ci/run` reports each job's failures and omissions."""

import ast
import os
import shutil
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import psutil
import pytest
from harness.jobs import JOB_OF_FOLDER, JOBS
from harness.repository import ROOT
from harness.waiting import WAIT_S, wait_for

MARKED_TESTS = """
import pytest

def test_plain(): ...

@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", [0, 1, pytest.param(2, marks=pytest.mark.job("java"))])
def test_loop(seed): ...
"""

NOXFILE = """
from job import job_in

@job_in("search")
def broken(job):
    job.run("false")
    job.run("touch after-the-failure")

@job_in("default")
def endless(job):
    job.run("sleep 600")

@job_in("default")
def incomplete(job):
    job.run("echo 'SKIPPED [2] test_a.py:1: there is no kcat'")
"""


def run_pytest(root: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", f"--rootdir={root}", *options]
    variables = os.environ | {"PYTHONPATH": str(ROOT / "tests"), "PYTEST_ADDOPTS": "-p harness.jobs"}
    return subprocess.run(command, cwd=root, env=variables, capture_output=True, text=True, check=False)


def collect(root: Path, *options: str) -> list[str]:
    done = run_pytest(root, "--collect-only", "--verbosity=-1", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return [line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line]


def write(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text, encoding="utf-8")


def test_every_job_with_tests_is_a_job_of_ci() -> None:
    statements = ast.parse((ROOT / ".ci" / "noxfile.py").read_text(encoding="utf-8")).body
    declared = {node.name.replace("_", "-") for node in statements if isinstance(node, ast.FunctionDef)}
    assert set(JOBS) <= declared


def test_tests_run_in_a_clone_whose_name_is_no_identifier(tmp_path: Path) -> None:
    clone = tmp_path / "klamm-main"
    write(clone / "__init__.py", "from . import compiled")
    write(clone / "tests/smoke/test_any.py", "def test_any(): ...")
    done = run_pytest(clone, "--import-mode=importlib")
    assert done.returncode == 0, done.stdout


@pytest.mark.job("tools")
@pytest.mark.timeout(600)
def test_the_jobs_together_collect_every_test_once() -> None:
    in_jobs = Counter(test for job in JOBS for test in collect(ROOT, "--job", job))
    assert in_jobs == Counter(collect(ROOT))


@pytest.mark.job("tools")
@pytest.mark.parametrize(
    ("job", "expected"),
    [("simulator", {"test_plain", "test_loop[0]"}), ("long", {"test_loop[1]"}), ("java", {"test_loop[2]"})],
)
def test_the_closest_mark_decides_or_else_the_folder(tmp_path: Path, job: str, expected: set[str]) -> None:
    write(tmp_path / "tests/simulator/test_marked.py", MARKED_TESTS)
    write(tmp_path / "tests/contract/test_other.py", "import a_package_of_another_job")
    assert {test.partition("::")[2] for test in collect(tmp_path, "--job", job)} == expected


@pytest.mark.job("tools")
@pytest.mark.parametrize(
    ("file", "mark"),
    [
        pytest.param("integration/test_lost.py", "", id="in no area"),
        pytest.param("integration/lost_test.py", "", id="with pytest's other pattern"),
        pytest.param("smoke/test_lost.py", '@pytest.mark.job("sloww")', id="misspelled"),
        pytest.param("smoke/test_lost.py", "@pytest.mark.job(NAME)", id="not written out"),
    ],
)
def test_a_test_that_no_job_would_run_is_an_error(tmp_path: Path, file: str, mark: str) -> None:
    write(tmp_path / "tests" / file, f'import pytest\nNAME = "sdk"\n{mark}\ndef test_lost(): ...')
    done = run_pytest(tmp_path, "--job", "quick")
    assert done.returncode not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
    assert file in done.stdout + done.stderr


@pytest.mark.job("tools")
def test_a_worker_that_dies_while_it_collects_fails_the_run(tmp_path: Path) -> None:
    source = 'import os\nif os.environ["PYTEST_XDIST_WORKER"] == "gw1": os._exit(1)\ndef test_never_run(): ...'
    write(tmp_path / "tests/smoke/test_dying.py", source)
    done = run_pytest(tmp_path, "--numprocesses=2", "--max-worker-restart=0", "--dist=loadfile")
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout


def start_jobs(root: Path, *jobs: str) -> subprocess.Popen[str]:
    """Starts these jobs of `NOXFILE` in a new project."""
    subprocess.run(["make", "--silent", ".venv/nox/.made"], cwd=ROOT, check=True)
    write(root / ".ci/noxfile.py", NOXFILE)
    shutil.copy(ROOT / ".ci/job.py", root / ".ci")
    command = [ROOT / ".venv/nox/bin/nox", "--noxfile", root / ".ci/noxfile.py", "--sessions", *jobs]
    variables = os.environ | {"PYTHONPATH": str(root / ".ci"), "SEED": "17"}
    return subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True)


@pytest.mark.job("tools")
@pytest.mark.parametrize("stop_signal", [signal.SIGINT, signal.SIGTERM])
def test_a_stopped_run_says_so_and_leaves_no_process(tmp_path: Path, stop_signal: int) -> None:
    with start_jobs(tmp_path, "endless") as run:
        nox = psutil.Process(run.pid)
        wait_for(lambda: "sleep" in [child.name() for child in nox.children(recursive=True)])
        run.send_signal(stop_signal)
        output, _ = run.communicate(timeout=WAIT_S)  # a process that is left would keep the pipe open
    assert run.returncode != 0
    assert "INTERRUPTED" in output


@pytest.mark.job("tools")
def test_a_run_continues_after_a_failure_and_ends_with_a_summary(tmp_path: Path) -> None:
    with start_jobs(tmp_path, "broken", "incomplete") as run:
        output, _ = run.communicate(timeout=WAIT_S)

    assert run.returncode == 1
    assert not (tmp_path / "after-the-failure").exists()
    broken, incomplete = output.splitlines()[-3:-1]
    assert "FAILED" in broken and broken.endswith("SEED=17 .ci/run broken")
    assert "passed" in incomplete and "SKIPS" in incomplete
    assert output.count("there is no kcat") == 2, "the summary repeats what was skipped"


def test_no_quick_test_skips_itself_without_a_package() -> None:
    """CI runs the quick tests with only the extra `test`, so such a test might never run."""
    folders = [ROOT / "tests" / folder for folder, job in JOB_OF_FOLDER.items() if job == "quick"]
    files = [file for folder in folders for file in folder.rglob("*.py")]
    assert [file for file in files if "importorskip" in file.read_text(encoding="utf-8")] == []
