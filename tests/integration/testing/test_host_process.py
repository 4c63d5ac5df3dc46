"""The addresses that the plugin promises work whatever a test does to its interpreter, and leave nothing behind."""

import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from harness.free_ports import free_range
from harness.sample_project import run_pytest, write_files
from harness.samples import run_python
from harness.waiting import wait_for

C_CLIENT = """# c_client.py
import ctypes, select, socket, struct

API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)
SUBJECTS = b"GET /subjects HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n"
libc = ctypes.PyDLL(None)  # its calls keep the GIL


def ask(address, request):
    '''Connects and asks without ever giving up the GIL, and returns the start of the response.'''
    port = int(address.rpartition(":")[2])
    with socket.socket() as connection:
        family = struct.pack("H", socket.AF_INET)
        target = family + struct.pack(">H4s8x", port, socket.inet_aton("127.0.0.1"))
        response = ctypes.create_string_buffer(12)
        waiting = ctypes.create_string_buffer(struct.pack("ihh", connection.fileno(), select.POLLIN, 0))
        assert libc.connect(connection.fileno(), target, len(target)) == 0
        libc.write(connection.fileno(), request, len(request))
        assert libc.poll(waiting, 1, 40_000) == 1, "no response"
        assert libc.read(connection.fileno(), response, len(response)) > 0, "disconnected"
        return response.raw
"""
WITH_THE_GIL = """# test_gil.py
import os
from c_client import API_VERSIONS, SUBJECTS, ask
from testcontainers.community.kafka import RedpandaContainer


def test_the_first_connections_start_the_cluster_and_the_registry():
    assert ask(os.environ["BROKERS"], API_VERSIONS)[4:8] == b"\\0\\0\\0\\1"
    assert ask(os.environ["SCHEMA_REGISTRY_URL"], SUBJECTS) == b"HTTP/1.1 200"


def test_a_fault_fires(klamm):
    assert klamm.cluster.registry_urls
    fault = klamm.on("ApiVersions").delay(0.01)
    ask(os.environ["BROKERS"], API_VERSIONS)
    fault.wait()


def test_a_container():
    with RedpandaContainer() as redpanda:
        assert ask(redpanda.get_bootstrap_server(), API_VERSIONS)[4:8] == b"\\0\\0\\0\\1"
        assert ask(redpanda.get_schema_registry_address(), SUBJECTS) == b"HTTP/1.1 200"
"""
WITH_THE_GIL_AND_THE_FIXTURE = """# test_fixture.py
import os
from c_client import SUBJECTS, ask


def test_the_url_of_the_kit(klamm):
    assert ask(klamm.registry_url, SUBJECTS) == b"HTTP/1.1 200"


def test_the_variable_once_the_registry_runs(klamm):
    assert ask(os.environ["SCHEMA_REGISTRY_URL"], SUBJECTS) == b"HTTP/1.1 200"
    assert os.environ["SCHEMA_REGISTRY_URL"] == klamm.registry_url
"""
WITH_A_FIXTURE_BY_NAME = """# test_by_name.py
import json, os
from urllib.request import Request, urlopen

import pytest
from klamm.client import Admin, NewTopic

SUBJECTS = os.environ["SCHEMA_REGISTRY_URL"] + "/subjects"
SCHEMA = json.dumps({"schema": '"int"'}).encode()
urlopen(Request(SUBJECTS + "/orders-value/versions", SCHEMA, {"Content-Type": "application/json"})).close()
with Admin() as admin:
    admin.create_topics([NewTopic("orders", 2, 1)])


@pytest.mark.parametrize("turn", [1, 2])
def test_it(request, turn):
    klamm = request.getfixturevalue("klamm")  # as the steps of pytest-bdd do
    assert klamm.cluster.partition("orders", 1)
    assert json.load(urlopen(SUBJECTS)) == ["orders-value"]
"""
PATCHES = {
    "gevent": "from gevent import monkey\nmonkey.patch_all()\n",
    "eventlet": "import eventlet\neventlet.monkey_patch()\n",
}
WITH_GREEN_THREADS = """# test_green.py
import os
from urllib.request import urlopen

from confluent_kafka import Producer
from testcontainers.community.kafka import KafkaContainer


def store(address):
    errors = []
    producer = Producer({"bootstrap.servers": address})
    producer.produce("orders", b"order", partition=2, on_delivery=lambda error, _: errors.append(error))
    producer.flush(40)
    assert errors == [None]


def test_the_promised_addresses():
    store(os.environ["BROKERS"])
    assert urlopen(os.environ["SCHEMA_REGISTRY_URL"] + "/subjects").read() == b"[]"


def test_a_container():
    with KafkaContainer().with_env("KAFKA_NUM_PARTITIONS", "3").with_env("KAFKA_LOG_RETENTION_MS", "-1") as kafka:
        kafka.get_wrapped_container().restart()
        store(kafka.get_bootstrap_server())


def test_the_fixture_says_why_it_cannot_work(klamm):
    klamm.topic("orders")
"""
UNTIL_IT_IS_KILLED = """# test_killed.py
import json, os, signal


def test_it(klamm):
    klamm.cluster.restart(1)
    klamm.registry_url
    fork = os.fork()  # it keeps all of the test's sockets open
    if fork:
        print(json.dumps([fork, str(klamm.cluster.data_folder)]), flush=True)
    signal.pause()
"""
WITH_THE_WHOLE_KIT = """# test_kit.py
import pytest
from klamm.deploy.machine.errors import NodeStateError


def test_nodes_and_faults(klamm):
    orders = klamm.topic("orders")
    orders.seed(["first"])
    assert klamm.cluster.leader_of("orders") == 1 == klamm.cluster.partition("orders").leader_id
    klamm.cluster.stop()
    with pytest.raises(NodeStateError, match="down"):
        klamm.cluster.pause(1)
    assert klamm.cluster.start() is klamm.cluster
    klamm.restore_from_bucket()
    assert [record.text for record in orders.records()] == ["first"]
    klamm.cluster.pause(1)


def test_it_is_healed_and_empty(klamm):
    assert klamm.cluster.is_running(1)
    assert klamm.topic("orders").records() == []
"""
WITHOUT_A_CLUSTER = """# test_nobody.py
import threading

import psutil


def test_it():
    [host] = psutil.Process().children(recursive=True)
    assert threading.active_count() == 1
    with open("host", "w") as file:
        file.write(str(host.pid))
"""
WITH_A_BAD_SETTING = """# test_bad.py
import os, socket


def test_a_connection_is_closed():
    host, _, port = os.environ["BROKERS"].partition(":")
    with socket.create_connection((host, int(port))) as connection:
        assert connection.recv(1) == b""


def test_the_fixture_reports_the_error(klamm):
    pass
"""
PLUGIN_ALONE = {"PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
OPTIONS = ("-Wignore", "--klamm-brokers=1", "-oklamm_env=BROKERS")


@pytest.fixture(autouse=True)
def _without_docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")


def has_ended(process: psutil.Process) -> bool:
    try:
        return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.skipif(sys.platform != "linux", reason="the client builds Linux's sockaddr_in")
def test_all_addresses_answer_while_a_test_holds_the_gil(tmp_path: Path) -> None:
    write_files(tmp_path, C_CLIENT, WITH_THE_GIL)
    run_pytest(tmp_path, "3 passed", *OPTIONS, "--klamm-testcontainers")


@pytest.mark.skipif(sys.platform != "linux", reason="the client builds Linux's sockaddr_in")
def test_the_registry_of_the_plain_fixture_answers_while_a_test_holds_the_gil(tmp_path: Path) -> None:
    write_files(tmp_path, C_CLIENT, WITH_THE_GIL_AND_THE_FIXTURE)
    run_pytest(tmp_path, "2 passed", "--klamm-brokers=1")


def test_what_was_created_at_import_stays_for_tests_that_ask_for_the_fixture_by_name(tmp_path: Path) -> None:
    write_files(tmp_path, WITH_A_FIXTURE_BY_NAME)
    run_pytest(tmp_path, "2 passed", *OPTIONS)


@pytest.mark.parametrize(("library", "has_fixed_ports"), [("gevent", True), ("eventlet", False)])
def test_all_addresses_answer_under_green_threads(tmp_path: Path, library: str, has_fixed_ports: bool) -> None:
    write_files(tmp_path, f"# conftest.py\n{PATCHES[library]}", WITH_GREEN_THREADS)
    port = free_range(2)
    fixed = [f"--klamm-port={port}", f"--klamm-registry-port={port + 1}"] if has_fixed_ports else []
    options = [*OPTIONS, *fixed, "--klamm-testcontainers", "-oklamm_topics=orders partitions=3"]
    assert "needs real threads" in run_pytest(tmp_path, "1 failed, 2 passed", *options)


def test_the_fixture_controls_a_cluster_in_the_host(tmp_path: Path) -> None:
    write_files(tmp_path, WITH_THE_WHOLE_KIT)
    run_pytest(tmp_path, "2 passed", *OPTIONS, "-oklamm_bucket=true", "-Werror")


def test_without_a_connection_there_is_no_cluster_and_no_thread(tmp_path: Path) -> None:
    write_files(tmp_path, WITHOUT_A_CLUSTER)
    run_pytest(tmp_path, "1 passed", *OPTIONS)
    assert not psutil.pid_exists(int((tmp_path / "host").read_text()))


def test_a_second_session_in_one_process_gets_the_same_fixed_port(tmp_path: Path) -> None:
    write_files(tmp_path, "# test_nothing.py\ndef test_it(): pass")
    arguments = [*OPTIONS, "-p", "klamm.testing.pytest_plugin", f"--klamm-port={free_range(1)}"]
    program = f"import pytest; assert [pytest.main({arguments}) for _ in range(2)] == [0, 0]"
    run_python(program, tmp_path, PLUGIN_ALONE)


def test_a_cluster_that_cannot_start_says_why(tmp_path: Path) -> None:
    write_files(tmp_path, WITH_A_BAD_SETTING)
    output = run_pytest(tmp_path, "1 passed, 1 error", *OPTIONS, "-oklamm_settings=num.partitions=many", "-rA")
    assert "the cluster for tests did not start" in output
    assert "Traceback" not in output


def test_nothing_stays_when_pytest_is_killed(tmp_path: Path) -> None:
    write_files(tmp_path, UNTIL_IT_IS_KILLED)
    port = free_range(1)
    command = [sys.executable, "-m", "pytest", "-qs", "-p", "klamm.testing.pytest_plugin", f"--klamm-port={port}"]
    variables = os.environ | PLUGIN_ALONE
    with subprocess.Popen([*command, *OPTIONS], cwd=tmp_path, env=variables, stdout=subprocess.PIPE) as suite:
        assert suite.stdout is not None
        try:
            fork, folder = json.loads(suite.stdout.readline())
            started = [child for child in psutil.Process(suite.pid).children(recursive=True) if child.pid != fork]
        finally:
            suite.kill()
    try:
        assert len(started) >= 5  # the host, the reaper, two nodes and the registry
        wait_for(lambda: all(map(has_ended, started)))
        assert not Path(folder).exists()
        socket.create_server(("127.0.0.1", port)).close()
    finally:
        os.kill(fork, signal.SIGKILL)
