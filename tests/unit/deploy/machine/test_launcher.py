"""The launcher of a program: when it runs, and what it does for the program's nodes."""

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from harness.waiting import PROMPT_S, wait_for
from klamm.deploy.machine import launcher as module
from klamm.deploy.machine.launcher import ForkedProcess, SharedLauncher
from klamm.deploy.machine.reaper import process_start_time

PROGRAM = "harness.described_process"
COMMAND = [sys.executable, "-P", "-m", PROGRAM, "--stay"]
ENVIRONMENT = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])}
OWNER = """
import signal
from klamm.deploy.machine.launcher import LAUNCHER
with LAUNCHER.use():
    LAUNCHER.prepare(2, {})
    print(*LAUNCHER.pids, flush=True)
    signal.pause()
"""
FORKS = f"""
import os, pathlib, signal
from klamm.deploy.machine import launcher
from klamm.deploy.machine.launcher import LAUNCHER
launcher.NODE_PROGRAMS = {{{PROGRAM!r}}}
environment = dict(os.environ)

def start():
    with open("log", "ab") as log:
        return LAUNCHER.start({COMMAND!r}, pathlib.Path.cwd(), environment, log)

with LAUNCHER.use():
    assert LAUNCHER.prepare(2, environment)
    if not (fork := os.fork()):
        os._exit(0 if not LAUNCHER.pids and start() is None else 1)
    assert os.waitpid(fork, 0)[1] == 0
    node = start()
    assert node.stdout.readline().startswith(b"[{{")
    node.kill()
    assert node.wait() == -signal.SIGKILL
"""
IMPATIENT = """
import sys
from klamm.deploy.node import launcher
launcher.IDLE_SECONDS_MAX = 1
sys.exit(launcher.main())
"""


@pytest.fixture
def launcher(monkeypatch: pytest.MonkeyPatch) -> Iterator[SharedLauncher]:
    monkeypatch.setattr(module, "NODE_PROGRAMS", {PROGRAM})
    shared = SharedLauncher()
    with shared.use():
        yield shared
    assert not shared.pids


def _start(launcher: SharedLauncher, folder: Path) -> ForkedProcess | None:
    with (folder / "log").open("ab") as log:
        process = launcher.start(COMMAND, folder, ENVIRONMENT, log)
    if process is not None:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"[{"), "it has not started"
        process.stdout.close()
    return process


def _started(launcher: SharedLauncher, folder: Path) -> ForkedProcess:
    process = _start(launcher, folder)
    assert process is not None
    return process


def test_a_single_node_needs_no_launcher_unless_more_will_come(launcher: SharedLauncher, tmp_path: Path) -> None:
    assert _start(launcher, tmp_path) is None
    launcher.keep()
    node = _started(launcher, tmp_path)
    node.kill()
    assert node.wait() == -signal.SIGKILL
    launcher.end()


def test_signals_and_exit_codes_are_those_of_a_child(launcher: SharedLauncher, tmp_path: Path) -> None:
    assert launcher.prepare(2, ENVIRONMENT)
    for number in (signal.SIGTERM, signal.SIGKILL):
        node = _started(launcher, tmp_path)
        os.kill(node.pid, number)
        assert node.wait() == node.wait() == -number
        assert process_start_time(node.pid) is None


def test_an_idle_launcher_gives_its_memory_back_and_still_reports_exit_codes(
    launcher: SharedLauncher, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = subprocess.Popen
    monkeypatch.setattr(
        subprocess, "Popen", lambda command, **options: start([sys.executable, "-c", IMPATIENT, command[-1]], **options)
    )
    launcher.keep()
    first = _started(launcher, tmp_path)
    old = psutil.Process(launcher.pids[0])
    wait_for(lambda: "exit_reporter" in " ".join(old.cmdline()), timeout_s=PROMPT_S)
    second = _started(launcher, tmp_path)
    assert psutil.Process(second.pid).ppid() == launcher.pids[1] != old.pid
    for node in (first, second):
        os.kill(node.pid, signal.SIGTERM)
        assert node.wait() == -signal.SIGTERM
    wait_for(lambda: old.status() == psutil.STATUS_ZOMBIE, timeout_s=PROMPT_S)
    launcher.end()


def test_nodes_outlive_a_killed_launcher_and_the_next_start_makes_another(
    launcher: SharedLauncher, tmp_path: Path
) -> None:
    assert launcher.prepare(2, ENVIRONMENT)
    node = _started(launcher, tmp_path)
    (killed,) = launcher.pids
    os.kill(killed, signal.SIGKILL)
    os.waitid(os.P_PID, killed, os.WEXITED | os.WNOWAIT)
    assert node.is_running
    assert launcher.prepare(2, ENVIRONMENT)
    other = _started(launcher, tmp_path)
    for each in (node, other):
        each.kill()
    assert node.wait() == 0, "nobody knows"
    assert other.wait() == -signal.SIGKILL


def test_nodes_inherit_what_the_program_has_changed_since_the_launcher_began(
    launcher: SharedLauncher, tmp_path: Path
) -> None:
    assert launcher.prepare(2, ENVIRONMENT)
    old = _started(launcher, tmp_path)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft - 1, hard))
    try:
        assert launcher.prepare(2, ENVIRONMENT)
        assert len(launcher.pids) == 2, "the first one must tell how its node ends"
        new = _started(launcher, tmp_path)
        assert resource.prlimit(new.pid, resource.RLIMIT_NOFILE) == (soft - 1, hard)
        for node in (old, new):
            node.kill()
            assert node.wait() == -signal.SIGKILL
        assert launcher.prepare(1, ENVIRONMENT)
        assert len(launcher.pids) == 1
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.parametrize(
    "command",
    [
        ["ip", "netns", "exec", "broker-1", *COMMAND],
        [sys.executable, "-P", "-O", "-m", PROGRAM],
        [sys.executable, "-P", "-m", "http.server"],
        [sys.executable],
    ],
    ids=lambda command: " ".join(map(str, command[:4])),
)
def test_other_command_lines_are_left_alone(launcher: SharedLauncher, command: list[str], tmp_path: Path) -> None:
    launcher.keep()
    with (tmp_path / "log").open("ab") as log:
        assert launcher.start(command, tmp_path, ENVIRONMENT, log) is None
    assert not launcher.pids


def test_what_the_launcher_refuses_is_started_without_it(launcher: SharedLauncher, tmp_path: Path) -> None:
    assert launcher.prepare(2, ENVIRONMENT)
    with (tmp_path / "log").open("ab") as log:
        assert launcher.start(COMMAND, tmp_path / "missing", ENVIRONMENT, log) is None


def test_a_program_may_have_thousands_of_open_files(launcher: SharedLauncher, tmp_path: Path) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2048:
        pytest.skip("needs 2048 open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2048), hard))
    descriptors = [os.open("/dev/null", os.O_RDONLY) for _ in range(1024)]
    try:
        assert launcher.prepare(2, ENVIRONMENT)
        node = _started(launcher, tmp_path)
        node.kill()
        assert node.wait() == -signal.SIGKILL
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_no_process_starts_after_its_order_was_abandoned(launcher: SharedLauncher, tmp_path: Path) -> None:
    """A late process would escape the cluster's reaper, and complain in its log that its folder is gone."""
    assert launcher.prepare(2, ENVIRONMENT)
    folder = tmp_path / "node"
    folder.mkdir()
    reading_end, writing_end = os.pipe()
    with open(writing_end, "wb") as log:
        order = launcher.order(COMMAND, folder, ENVIRONMENT, log)
    assert order is not None
    order.abandon()
    folder.rmdir()
    with open(reading_end, "rb") as output:
        assert output.read() == b""  # this returns when no process has the log open


def test_it_ends_with_the_last_user(launcher: SharedLauncher) -> None:
    with launcher.use():
        assert launcher.prepare(2, ENVIRONMENT)
        (pid,) = launcher.pids
    assert launcher.pids == [pid], "another one uses it"
    launcher.end()
    assert process_start_time(pid) is None


def test_it_ends_with_a_killed_program() -> None:
    with subprocess.Popen([sys.executable, "-c", OWNER], stdout=subprocess.PIPE) as owner:
        assert owner.stdout is not None
        pid = int(owner.stdout.readline())
        assert process_start_time(pid) is not None
        owner.kill()
    wait_for(lambda: process_start_time(pid) is None, timeout_s=PROMPT_S)


def test_it_does_not_belong_to_a_fork_of_the_program(tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-c", FORKS], cwd=tmp_path, env=ENVIRONMENT, check=True)
