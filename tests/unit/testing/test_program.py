"""Programs are restarted after a crash, reported in a crash loop, and leave no process behind. No cluster is needed."""

import itertools
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.deploy.machine.polling import poll
from klamm.deploy.machine.reaper import process_start_time
from klamm.testing.program import Program, ProgramError
from klamm.testing.waiting import Waits

type Run = Callable[..., Program]


@pytest.fixture
def run() -> Iterator[Run]:
    programs: list[Program] = []

    def start(script: str, **given: Any) -> Program:
        defaults = {"cwd": None, "restart": True, "end_sessions": lambda _: None, "fault_hits": lambda: 0}
        programs.append(Program(["sh", "-c", script], env=os.environ, waits=Waits(), **{**defaults, **given}))
        programs[-1].start()
        return programs[-1]

    yield start
    for program in programs:
        program.close()


def eventually(condition: Callable[[], Any]) -> Any:
    result = poll(condition, deadline=time.monotonic() + 30)
    assert result
    return result


def test_a_crash_loop_is_reported_with_the_output(run: Run) -> None:
    program = run("echo cannot parse >&2; exit 3")
    eventually(lambda: not program.is_running)
    with pytest.raises(ProgramError, match=r"(?s)crash loop: 3 times in a row, exit code 3.*cannot parse"):
        program.check()


def test_stop_does_not_hide_a_crash_that_the_test_has_not_seen(run: Run) -> None:
    program = run("exit 3", restart=False)
    eventually(lambda: not program.is_running)
    program.stop()
    with pytest.raises(ProgramError, match="exit code 3"):
        program.check()
    program.stop()
    program.check()


def test_crashes_after_faults_are_no_crash_loop(run: Run) -> None:
    program = run("exit 3", fault_hits=itertools.count().__next__)
    eventually(lambda: program.crashes > 4)
    program.check()


@pytest.mark.parametrize(("code", "restart"), [(0, True), (3, False)])
def test_a_program_that_is_done_or_unsupervised_stays_down(run: Run, code: int, restart: bool) -> None:
    program = run(f"echo once; exit {code}", restart=restart)
    eventually(lambda: not program.is_running)
    assert (program.exit_code, program.output.count("once")) == (code, 1)


def test_a_kill_ends_the_sessions_and_all_children(run: Run) -> None:
    ended = []
    daemon = f"{sys.executable} -S -c 'import os, time; os.setsid(); print(os.getpid(), flush=True); time.sleep(600)'"
    program = run(f"sleep 600 & echo $!; ({daemon} &); wait", end_sessions=lambda _: ended.append(True))
    pids = eventually(lambda: re.match(r"(\d+)\n(\d+)\n", program.output)).groups()
    program.kill()
    assert (ended, program.is_running, program.crashes) == ([True], False, 0)
    eventually(lambda: not any(process_start_time(int(pid)) for pid in pids))
    program.start()
    assert program.is_running


def test_stop_kills_a_program_that_ignores_it(run: Run) -> None:
    program = run("trap '' TERM; echo ready; sleep 600")
    eventually(lambda: program.output)
    with pytest.raises(WaitTimeoutError, match="after SIGTERM"):
        program.stop(timeout_s=0.05)
    assert not program.is_running


def test_stop_waits_for_the_program_below_a_wrapper(run: Run) -> None:
    program = run(
        """sh -c 'trap "sleep 0.1; echo closed; exit" TERM; echo ready; while :; do sleep 0.05; done'; true"""
    )
    program.wait_for_output("ready")
    program.stop()
    assert "closed" in program.output


def test_a_missing_folder_is_named(run: Run) -> None:
    with pytest.raises(ProgramError, match="No such file or directory: /no/such"):
        run("true", cwd="/no/such")


def test_a_function_is_no_command() -> None:
    with pytest.raises(TypeError, match="give it a command"):
        Program(print, env={}, cwd=None, restart=True, waits=Waits(), end_sessions=str, fault_hits=int)


def test_a_program_ends_when_its_owner_is_killed() -> None:
    script = (
        "import os, subprocess; from klamm.testing.process_tree import ProcessTree;"
        "tree = ProcessTree(['sleep', '600'], env=os.environ, cwd=None, output=subprocess.DEVNULL);"
        "print(tree.pid, flush=True); os.kill(os.getpid(), 9)"
    )
    pid = int(subprocess.run([sys.executable, "-P", "-c", script], capture_output=True, check=False).stdout)
    eventually(lambda: process_start_time(pid) is None)
