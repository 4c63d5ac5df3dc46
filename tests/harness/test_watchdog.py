"""A test that hangs ends the run, and says where it hangs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

HANGS = """
import ctypes

def test_hangs():
    ctypes.PyDLL(None).pause()  # PyDLL keeps the GIL
"""
WAITS = """
import threading

def test_hangs():
    threading.Event().wait()
"""
IN_A_WORKER = ("-p", "xdist.plugin", "-n1", "--max-worker-restart=0")
CONFTEST = """
from harness.watchdog import Watchdog

def pytest_configure(config):
    config.pluginmanager.register(Watchdog(grace_seconds=0.1))
"""


@pytest.mark.parametrize(
    ("test", "options"),
    [
        pytest.param(HANGS, (), id="with the GIL"),
        pytest.param(WAITS, IN_A_WORKER, id="in a worker"),
    ],
)
def test_the_run_ends_and_names_the_test(test: str, options: tuple[str, ...], tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(test)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    command = [sys.executable, "-m", "pytest", "-p", "pytest_timeout", "--timeout=1", "--timeout-method=thread"]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        [*command, *options], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 1
    assert "in test_hangs" in done.stderr


def test_this_run_has_the_watchdog_and_does_not_fork(pytestconfig: pytest.Config) -> None:
    assert pytestconfig.pluginmanager.has_plugin("watchdog")
    with pytest.raises(AssertionError, match="must not fork"):
        os.fork()
