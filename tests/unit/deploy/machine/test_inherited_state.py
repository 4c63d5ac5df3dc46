"""A launcher fits only while the program is as it was when it started the launcher."""

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Callable

import pytest
from klamm.deploy.machine.inherited_state import inherited_state
from klamm.deploy.machine.reaper import TOKEN_VARIABLE


def _limit_files() -> Callable[[], object]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft - 1, hard))
    return lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def _block_signal() -> Callable[[], object]:
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
    return lambda: signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _mask_permissions() -> Callable[[], object]:
    before = os.umask(0o077)
    return lambda: os.umask(before)


def _use_one_core() -> Callable[[], object]:
    before = os.sched_getaffinity(0)
    if len(before) == 1:
        pytest.skip("needs more than one core")
    os.sched_setaffinity(0, {min(before)})
    return lambda: os.sched_setaffinity(0, before)


@pytest.mark.parametrize("change", [_limit_files, _block_signal, _mask_permissions, _use_one_core])
def test_what_a_process_inherits_is_noticed(change: Callable[[], Callable[[], object]]) -> None:
    before = inherited_state({})
    assert before is not None
    assert inherited_state({}) == before
    undo = change()
    try:
        assert inherited_state({}) != before
    finally:
        undo()
    assert inherited_state({}) == before


def test_variables_count_except_those_that_each_node_has_for_itself() -> None:
    assert inherited_state({"MALLOC_ARENA_MAX": "1"}) != inherited_state({})
    assert inherited_state({TOKEN_VARIABLE: "a"}) == inherited_state({TOKEN_VARIABLE: "b"})


def test_a_program_that_begins_to_use_a_client_keeps_its_launcher() -> None:
    program = """
import os
from klamm.deploy.machine.inherited_state import inherited_state
before = inherited_state(os.environ)
import klamm.client.producer, klamm.deploy.machine.cluster_observer
assert inherited_state(os.environ) == before
"""
    environment = {name: value for name, value in os.environ.items() if name != "GRPC_VERBOSITY"}
    subprocess.run([sys.executable, "-c", program], env=environment, check=True)


def test_the_first_thread_of_a_program_that_make_started_changes_nothing() -> None:
    program = (
        "import sys, threading; from klamm.deploy.machine.inherited_state import inherited_state as state;"
        "before = state({}); threading.Thread(target=int).start(); sys.exit(state({}) != before)"
    )
    pid = os.posix_spawn(
        sys.executable, [sys.executable, "-P", "-c", program], os.environ, setsigdef=()
    )  # as make does
    assert os.waitpid(pid, 0)[1] == 0
