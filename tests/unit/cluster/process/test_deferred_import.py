"""What a broker does not import until it needs it, so that the first cluster of a program is ready sooner."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest
from klamm.cluster.process import deferred_import

PROGRAM = """
import sys, types
from klamm.cluster.process.deferred_import import defer_imports
from klamm.deploy.node import node_imports
if sys.argv[1] == "launcher":
    defer_imports()
def show():
    print(*(name for name, module in sys.modules.items() if type(module) is types.ModuleType))
node_imports.import_program("klamm.broker")
node_imports.import_package("klamm.broker.faults")
show()
list(node_imports.import_ahead(["klamm.broker"]))
show()
"""
AT_FIRST_USE = {
    "google.protobuf.text_format",
    "klamm.broker.groups.classic.group",
    "klamm.broker.groups.shard",
    "klamm.broker.transactions.decisions",
    "klamm.broker.transactions.shard",
    "klamm.broker.transactions.transaction",
}
BY_SETTINGS = {
    "klamm.broker.kafka.sasl_login",
    "klamm.broker.kafka.tls_acceptor",
    "klamm.broker.rpc.login_guard",
    "klamm.broker.security.login_token",
    "klamm.broker.security.sasl.plain",
    "klamm.broker.security.sasl.scram",
    "klamm.broker.workers.processes",
    "klamm.transport.tls.pem",
}
NEVER_AHEAD = {"cryptography", "urllib.request"}


def _imported(who: str) -> list[set[str]]:
    """The modules at the start, and after `import_ahead`."""
    done = subprocess.run([sys.executable, "-P", "-c", PROGRAM, who], capture_output=True, text=True, check=True)
    return [set(line.split()) for line in done.stdout.splitlines()]


@pytest.mark.slow
def test_the_launcher_imports_them_only_for_later_clusters() -> None:
    at_start, later = _imported("launcher")
    assert not at_start & (AT_FIRST_USE | BY_SETTINGS)
    assert later >= AT_FIRST_USE | BY_SETTINGS
    assert not later & NEVER_AHEAD


@pytest.mark.slow
def test_every_other_broker_imports_at_its_start_what_any_client_can_make_it_use() -> None:
    at_start, _ = _imported("broker")
    assert at_start >= AT_FIRST_USE
    assert not at_start & BY_SETTINGS


def test_a_node_that_lives_on_imports_the_rest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "seldom_used.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(deferred_import, "_deferred", [])
    monkeypatch.setattr(deferred_import, "DEFERRED_SECONDS_MAX", 0)
    module = deferred_import.importable_later("seldom_used")
    assert type(module) is not ModuleType
    asyncio.run(deferred_import.import_deferred_later())
    assert type(sys.modules.pop("seldom_used")) is ModuleType
