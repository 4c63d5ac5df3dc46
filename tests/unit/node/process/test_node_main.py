"""The process of a node tells its version, to the program that starts it and in its log."""

import subprocess
import sys
from pathlib import Path

import pytest
from klamm import __version__
from klamm.base.build_info import BUILD, VERSION_LINE
from klamm.compiled import is_compiled
from klamm.node.process.node_main import argument_parser, run_process

pytestmark = pytest.mark.job("slow")

NODE = """
import argparse, asyncio, sys
from types import SimpleNamespace
from klamm.node.monitoring.config import MonitoringConfig
from klamm.node.process.node_main import argument_parser, run_process, serve
from klamm.transport.node_network import TCP

class Node:
    failure, left_logs_open, problems = None, False, None
    async def start_or_stop(self): return "grpc=127.0.0.1:9192"
    def request_stop(self): pass
    async def wait_for_stop(self): pass
    async def stop(self): pass
    def metrics(self): return ()
    def not_ready(self): return None

monitoring = MonitoringConfig(listen=None)
config = SimpleNamespace(node_id=2, remarks=(), monitoring=monitoring, network=TCP, listen_addresses=())
given = argument_parser("Run a broker.").parse_args()
run = lambda config: serve("broker", config, Node(), lambda error: None, failure_event="broker_failed")
sys.exit(run_process("broker", given, lambda path: config, run))
"""


def _run(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the node with the build of this process, which is the source even in a clone that has been compiled."""
    program = NODE if is_compiled() else f"from klamm.compiled import use_source; use_source()\n{NODE}"
    return subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, text=True, check=True)


def test_ready_line_and_log_tell_the_version(tmp_path: Path) -> None:
    done = _run("--config", str(tmp_path / "broker.properties"))
    assert done.stdout.startswith("READY node=broker-2 pid=")
    assert done.stdout.endswith(f" grpc=127.0.0.1:9192 version={__version__} build={BUILD}\n")
    first = done.stderr.splitlines()[0]
    assert "node=broker-2" in first and f"version={__version__} build={BUILD} " in first


def test_version_option() -> None:
    assert _run("--version").stdout == f"{VERSION_LINE}\n"


def test_a_python_without_zstd_is_refused_with_what_to_install(monkeypatch, capsys) -> None:
    monkeypatch.setitem(sys.modules, "compression.zstd", None)
    given = argument_parser("").parse_args(["--config", "unread"])
    assert run_process("broker", given, pytest.fail, pytest.fail) != 0
    assert "install libzstd-dev" in " ".join(capsys.readouterr().err.split())
