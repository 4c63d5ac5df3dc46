"""Other libraries still have the private names that Klamm uses. CONTRIBUTING.md has the inventory.

These tests never skip. A lost name might otherwise go unnoticed, because assigning to it creates a new attribute.
"""

from __future__ import annotations

import _socket
import asyncio
import inspect
import logging
import re
import threading
from importlib import import_module
from multiprocessing import util
from pathlib import Path

import pytest
import uvicorn
from harness.repository import ROOT
from klamm.cli.commands import CommandLineError
from klamm.client.network.loop_thread import is_mine
from klamm.cluster.process import log_format
from klamm.console import app
from klamm.transport.uvicorn_names import H11Protocol, ServerState
from starlette.applications import Starlette
from typer.core import TyperGroup


def test_the_files_of_the_inventory_exist() -> None:
    guide = (ROOT / "CONTRIBUTING.md").read_text(encoding="utf-8")
    inventory = guide.partition("### Private names")[2].partition("\n## ")[0]
    paths = re.findall(r"`([\w/]+\.py)` \|$", inventory, re.MULTILINE)
    assert paths
    assert [path for path in paths if not (ROOT / path).is_file()] == []


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("aiokafka.codec", {"snappy_encode"}),
        ("aiokafka.record.default_records", {"DefaultRecordBatch", "DefaultRecordBatchBuilder"}),
        ("jwt.utils", {"base64url_decode", "base64url_encode"}),
    ],
)
def test_an_undocumented_module_has_its_names(module: str, names: set[str]) -> None:
    assert names <= set(dir(import_module(module)))


def test_chartkick_has_its_copy_of_chart_js() -> None:
    assert (Path(app._CHART_LIBRARY) / "Chart.bundle.js").is_file()


def test_grpcio_has_the_logger_whose_records_are_limited() -> None:
    assert import_module(log_format._GRPC_LOGGER)._LOGGER is logging.getLogger(log_format._GRPC_LOGGER)


def test_typer_has_the_errors_and_groups_of_click() -> None:
    assert {"parse_args", "invoke", "resolve_command", "format_commands"} <= set(dir(TyperGroup))
    assert CommandLineError.__name__ == "ClickException"
    with pytest.raises(CommandLineError) as raised:
        TyperGroup(name="klamm").make_context("klamm", ["--unknown"])
    assert raised.value.option_name == "--unknown"


def test_uvicorn_has_its_protocol_and_server_state() -> None:
    state = ServerState()

    async def create_protocol() -> H11Protocol:
        return H11Protocol(uvicorn.Config(Starlette(), ws="none", log_config=None), state, {})

    assert {"app", "client", "transport", "shutdown"} <= set(dir(asyncio.run(create_protocol())))
    assert {"connections", "tasks"} <= set(dir(state))


def test_asyncio_marks_a_future_that_is_awaited() -> None:
    async def check() -> None:
        future = asyncio.get_running_loop().create_future()
        before = future._asyncio_future_blocking
        next(future.__await__())
        assert (before, future._asyncio_future_blocking) == (False, True)

    asyncio.run(check())


def test_threading_tells_whether_this_thread_holds_a_lock() -> None:
    lock = threading.RLock()
    assert not is_mine(lock)
    with lock:
        assert is_mine(lock)


def test_multiprocessing_has_finalizers() -> None:
    assert {"kwargs", "exitpriority"} <= set(inspect.signature(util.Finalize).parameters)


def test_socket_keeps_the_function_that_pysyncobj_replaces() -> None:
    assert _socket.inet_ntop(_socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"
