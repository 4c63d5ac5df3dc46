"""The launcher process: what it does with orders, and what its forks are like."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from harness.described_process.__main__ import EXIT_CODE
from klamm.deploy.machine.launch_order import LaunchOrder

TESTS = Path(__file__).parents[3]
ENVIRONMENT = {**os.environ, "PYTHONPATH": str(TESTS), "GRPC_VERBOSITY": "ERROR"}
LAUNCHER = ["-m", "klamm.deploy.node.launcher"]
WITH_A_THREAD = """
import sys, threading
from klamm.deploy.node import launcher
threading.Thread(target=threading.Event().wait, daemon=True).start()
sys.exit(launcher.main())
"""
HOLDS_DICE = """
import gc, importlib, os, random
from klamm.deploy.node.node_imports import import_program, SERVERS
for program in SERVERS:
    import_program(program, testing=True)
print(len(os.listdir("/proc/self/task")), *(
    one for one in gc.get_objects() if type(one) is random.Random and one is not random._inst
))
"""


@contextmanager
def _launcher(program: list[str]) -> Iterator[socket.socket]:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        command = [sys.executable, "-P", *program, str(theirs.fileno())]
        with subprocess.Popen(
            command, pass_fds=[theirs.fileno()], stdin=subprocess.DEVNULL, env=ENVIRONMENT
        ) as process:
            theirs.close()
            try:
                yield ours
            finally:
                ours.close()
            assert process.wait() == 0, "it ends in order when its owner has gone"


def _order(folder: Path, program: str = "harness.described_process") -> LaunchOrder:
    return LaunchOrder(
        [sys.executable, "-P", "-m", program, "--name", "a b"], str(folder), {**ENVIRONMENT, "ONLY": "it"}
    )


def _start(launcher: socket.socket, order: LaunchOrder) -> tuple[BinaryIO, BinaryIO]:
    """Returns what the node prints, and its status pipe."""
    output, stdout = os.pipe()
    readable, status_fd = os.pipe()
    order.send(launcher, stdout=stdout, stderr=stdout, status_fd=status_fd)
    os.close(stdout)
    os.close(status_fd)
    return os.fdopen(output, "rb"), os.fdopen(readable, "rb")


def test_a_fork_is_like_the_process_that_its_command_line_starts(tmp_path: Path) -> None:
    order = _order(tmp_path)
    with _launcher(LAUNCHER) as launcher:
        forks = []
        for _ in range(2):
            stdout, status_pipe = _start(launcher, order)
            with stdout, status_pipe:
                forks.append(json.loads(stdout.read()))
                assert [line.split()[0] for line in status_pipe] == [b"started", b"ended"]
    plain = subprocess.Popen(
        order.command,
        cwd=order.folder,
        env=order.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    expected, _ = json.loads(plain.communicate()[0])
    for seen, _ in forks:
        assert seen == expected
    (_, first), (_, second) = forks
    assert not first.items() & second.items(), "both drew the same"


def test_exit_codes_are_reported(tmp_path: Path) -> None:
    with _launcher(LAUNCHER) as launcher:
        stdout, status_pipe = _start(launcher, _order(tmp_path))
        with stdout, status_pipe:
            assert status_pipe.read().splitlines()[-1] == b"ended %d" % EXIT_CODE
        stdout, status_pipe = _start(launcher, _order(tmp_path, "harness.fake_process"))
        with stdout, status_pipe:
            assert status_pipe.readline().startswith(b"refused ModuleNotFoundError")


def test_a_launcher_with_a_thread_refuses_to_fork(tmp_path: Path) -> None:
    with _launcher(["-c", WITH_A_THREAD]) as launcher:
        stdout, status_pipe = _start(launcher, _order(tmp_path))
        with stdout, status_pipe:
            assert b"refused" in (status := status_pipe.read()) and b"2 threads" in status
            assert not stdout.read()


def test_the_modules_of_nodes_start_no_thread_and_draw_nothing_when_they_are_imported() -> None:
    done = subprocess.run([sys.executable, "-P", "-c", HOLDS_DICE], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["1"], "all nodes of a cluster would draw the same numbers"
