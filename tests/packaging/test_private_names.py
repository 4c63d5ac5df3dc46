"""Other libraries still have the private names that Klamm uses. docs/contributing/dependencies.md has the inventory.

These tests never skip. A lost name might otherwise go unnoticed, because assigning to it creates a new attribute.
"""

import _socket
import asyncio
import dataclasses
import inspect
import logging
import re
import signal
import subprocess
import sys
import threading
import weakref
from importlib import import_module
from multiprocessing import util
from pathlib import Path

import dramatiq
import pydantic
import pytest
import uvicorn
from confluent_kafka.schema_registry import SchemaRegistryClient
from dramatiq.brokers.stub import StubBroker
from harness.repository import ROOT
from kio.schema.heartbeat.v4 import HeartbeatRequest
from klamm.cli.commands import CommandLineError
from klamm.client.network import poller_errors
from klamm.client.network.loop_thread import is_mine
from klamm.client.serialization import confluent
from klamm.client.serialization.models import pydantic_survey
from klamm.client.service import signals
from klamm.console import app
from klamm.node.process import grpc_threads, log_format, node_main
from klamm.transport import ended_calls
from klamm.transport.uvicorn_names import H11Protocol, ServerState
from starlette.applications import Starlette
from typer.core import TyperGroup


def test_the_files_of_the_inventory_exist() -> None:
    guide = (ROOT / "docs/contributing/dependencies.md").read_text(encoding="utf-8")
    inventory = guide.partition("## Private names")[2].partition("\n## ")[0]
    paths = re.findall(r"`([\w/]+\.py)`", inventory, re.MULTILINE)
    assert paths
    assert [path for path in paths if not (ROOT / path).is_file()] == []


@pytest.mark.parametrize(
    ("module", "names"),
    [
        ("asyncio", {"_get_running_loop"}),
        ("aiokafka.codec", {"snappy_encode"}),
        ("aiokafka.record.default_records", {"DefaultRecordBatch", "DefaultRecordBatchBuilder"}),
        ("django.contrib.admin.utils", {"display_for_value"}),
        ("django.utils.module_loading", {"autodiscover_modules"}),
        ("django.utils.text", {"Truncator"}),
        ("dramatiq.common", {"iter_queue"}),
        ("grpc._channel", set()),
        ("grpc._cython.cygrpc", {node_main._TASK_OF_A_CALL, ended_calls._STATE_OF_A_CALL}),
        ("grpc._utilities", set()),
        ("jwt.utils", {"base64url_decode", "base64url_encode"}),
        ("multiprocessing.process", {"BaseProcess"}),
        ("rich.cells", {"cell_len"}),
    ],
)
def test_an_undocumented_module_has_its_names(module: str, names: set[str]) -> None:
    assert names <= set(dir(import_module(module)))


def test_chartkick_has_its_copy_of_chart_js() -> None:
    assert (Path(app._CHART_LIBRARY) / "Chart.bundle.js").is_file()


def test_confluent_kafka_has_the_functions_that_are_looked_for_in_a_traceback() -> None:
    functions = {
        "send_request": type(SchemaRegistryClient({"url": "http://127.0.0.1"})._rest_client).send_request,
        "get_schema": SchemaRegistryClient.get_schema,
        "get_schema_by_guid": SchemaRegistryClient.get_schema_by_guid,
    }
    for name, function in functions.items():
        assert function.__code__.co_name == name
        assert function.__globals__["__name__"].startswith("confluent_kafka.")
    assert {"self", "subject_name"} <= set(inspect.signature(SchemaRegistryClient.get_schema).parameters)


def test_confluent_kafka_has_a_base_class_of_its_async_serializers() -> None:
    serializer = import_module("confluent_kafka.schema_registry.avro").AsyncAvroSerializer
    assert confluent.is_async(object.__new__(serializer))


def test_django_can_close_the_pool_of_a_connection() -> None:
    assert callable(import_module("django.db.backends.postgresql.base").DatabaseWrapper.close_pool)


def test_a_worker_of_dramatiq_has_a_thread_for_each_consumer() -> None:
    broker = StubBroker()
    broker.declare_queue("mails")
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=10)
    worker.start()
    try:
        assert {"consumer", "stop"} <= set(dir(worker.consumers["mails"]))
    finally:
        worker.stop()


def test_grpcio_has_the_function_of_its_poller() -> None:
    function = import_module("grpc._cython.cygrpc").PollerCompletionQueue._handle_events
    assert function.__qualname__ == poller_errors._POLLER_FUNCTION


def test_grpcio_has_the_experiment_in_the_versions_in_which_it_is_switched_off() -> None:
    environment: dict[str, str] = {}
    grpc_threads.read_without_pool(environment, import_module("grpc").__version__)
    library = Path(inspect.getfile(import_module("grpc._cython.cygrpc"))).read_bytes()
    assert [name for name in environment.values() if name.lstrip("-").encode() not in library] == []


def test_grpcio_has_the_logger_whose_records_are_limited() -> None:
    assert import_module(log_format._GRPC_LOGGER)._LOGGER is logging.getLogger(log_format._GRPC_LOGGER)


def test_kio_describes_its_schemas_in_attributes() -> None:
    assert {"__api_key__", "__flexible__", "__header_schema__", "__version__"} <= set(dir(HeartbeatRequest))
    assert dataclasses.fields(HeartbeatRequest)[0].metadata["kafka_type"] == "string"


@pytest.mark.parametrize("secret", [pydantic.SecretStr, pydantic.SecretBytes])
def test_the_serializers_of_secrets_in_pydantic_are_recognized(secret: type) -> None:
    schema = pydantic.TypeAdapter(secret).core_schema["lax_schema"]
    assert pydantic_survey._hides_secrets(schema["serialization"]["function"])


def test_pytest_marks_expected_failures_and_xdist_tells_a_worker_the_command_line(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(
        "def pytest_runtest_logreport(report):\n"
        "    if hasattr(report, 'wasxfail'):\n"
        "        print('reason:', report.wasxfail)\n"
    )
    (tmp_path / "test_worker.py").write_text(
        "import pytest\n"
        "def test_it(pytestconfig):\n"
        "    assert '--dist=each' in pytestconfig.workerinput['mainargv']\n"
        "    pytest.xfail('known')\n"
    )
    command = [sys.executable, "-m", "pytest", "-n1", "--dist=each"]
    assert "reason: known" in subprocess.check_output(command, cwd=tmp_path, text=True)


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


async def test_asyncio_marks_a_future_that_is_awaited() -> None:
    future = asyncio.get_running_loop().create_future()
    before = future._asyncio_future_blocking
    next(future.__await__())
    assert (before, future._asyncio_future_blocking) == (False, True)


def test_the_handler_of_asyncio_for_ctrl_c_is_recognized() -> None:
    async def installed_handler() -> object:
        return signal.getsignal(signal.SIGINT)

    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # asyncio replaces only this one
    try:
        handler = asyncio.run(installed_handler())
    finally:
        signal.signal(signal.SIGINT, before)
    assert handler is not signal.default_int_handler
    assert signals._is_default(handler)


def test_threading_and_atexit_can_do_the_work_of_an_exit_early() -> None:
    program = """
import atexit, os, threading

def outlive_the_main_thread():
    threading.main_thread().join()
    print("thread", flush=True)

threading.Thread(target=outlive_the_main_thread).start()
atexit.register(print, "handler", flush=True)
threading._shutdown()
atexit._run_exitfuncs()
os._exit(0)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["thread", "handler"]


def test_dataclasses_keep_their_fields_by_name() -> None:
    order = dataclasses.make_dataclass("Order", [("count", int, 1)])
    assert order().__dataclass_fields__["count"].default == 1


def test_weakref_has_a_registry_of_finalizers() -> None:
    owner = threading.Event()
    finalizer = weakref.finalize(owner, int)
    assert finalizer in weakref.finalize._registry


def test_a_thread_keeps_its_function() -> None:
    assert threading.Thread(target=print)._target is print


def test_threading_tells_whether_this_thread_holds_a_lock() -> None:
    lock = threading.RLock()
    assert not is_mine(lock)
    with lock:
        assert is_mine(lock)


def test_multiprocessing_has_finalizers() -> None:
    assert {"kwargs", "exitpriority"} <= set(inspect.signature(util.Finalize).parameters)


def test_socket_keeps_the_function_that_pysyncobj_replaces() -> None:
    assert _socket.inet_ntop(_socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"
