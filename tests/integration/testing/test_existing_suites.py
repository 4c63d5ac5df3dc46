"""Suites that know nothing of Klamm: a fixed port, testcontainers, `klamm run`, and the settings of `klamm up`."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from harness.free_ports import free_range
from harness.klamm_command import KLAMM, run_klamm
from harness.sample_project import run_pytest, write_files
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S, wait_for
from klamm.testing import Kit

WITH_FIXTURE = """# test_fixture.py
def test_with_the_fixture(klamm):
    assert klamm.bootstrap_servers == "127.0.0.1:PORT"
"""
WITH_REGISTRY = """# test_registry.py
from urllib.request import urlopen


def test_the_registry(klamm):
    assert klamm.cluster.registry_urls
    assert urlopen("http://localhost:PORT/subjects").read() == b"[]"
"""
OTHER_CONTAINERS = """# test_others.py
import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient
from testcontainers.community.kafka import KafkaContainer
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network


def test_a_kafka_container_takes_settings_and_can_be_restarted():
    with KafkaContainer().with_kraft().with_env("KAFKA_NUM_PARTITIONS", "4").with_env("KAFKA_OF_NOBODY", "1") as kafka:
        for action in ("kill", "start", "stop", "restart"):
            getattr(kafka.get_wrapped_container(), action)()
        admin = AdminClient({"bootstrap.servers": kafka.get_bootstrap_server()})
        admin.create_topics([NewTopic("orders")])["orders"].result(30)
        assert len(admin.list_topics(timeout=30).topics["orders"].partitions) == 4
        with pytest.raises(AttributeError, match="with Docker"):
            kafka.exec("kafka-topics --list")


def test_plain_containers_in_a_network():
    kafka = DockerContainer("apache/kafka:4.0.0", hostname="one").with_env("KAFKA_NODE_ID", "0")
    registry = DockerContainer("confluentinc/cp-schema-registry").with_exposed_ports(8085)
    with Network() as network, kafka.with_bind_ports(9092, PORT).with_network(network), registry:
        registry.get_wrapped_container().kill()
        registry.stop()
        registry.start()
        assert list(AdminClient({"bootstrap.servers": "localhost:PORT"}).list_topics(timeout=30).brokers) == [0]
        assert SchemaRegistryClient({"url": f"http://localhost:{registry.get_exposed_port(8085)}"}).get_subjects() == []


def test_logins_are_refused():
    with pytest.raises(Exception, match="TLS, logins"), KafkaContainer(security_protocol="SASL_PLAINTEXT"):
        pass
"""
BESIDE_A_CLUSTER = """
set -e
test "$BROKERS" = 127.0.0.1:PORT
test -z "$SCHEMA_REGISTRY_URL"
echo "$KLAMM_FOLDER" > folder
python -c 'import test_orders; test_orders.test_an_order_is_stored()'
klamm status
klamm reset
klamm topics create orders
exit 7
"""
WAITS_FOR_SIGNALS = """
import os, signal
folder = os.environ["KLAMM_FOLDER"]
signal.signal(signal.SIGINT, signal.SIG_DFL)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
print(os.getpid(), folder)
signal.sigwait([signal.SIGHUP])
print(os.path.exists(folder))
signal.pause()
"""


def options_of(command: str) -> list[str]:
    return command.split()[1:]


@pytest.fixture
def port(tmp_path: Path) -> int:
    """A free port, which the page's test in `tmp_path` has in place of 9092."""
    port = free_range(5)
    write_files(tmp_path, sample("suite-fixed-test", {"9092": port}))
    return port


def test_a_suite_and_the_fixture_share_the_cluster_at_a_fixed_port(tmp_path: Path, port: int) -> None:
    write_files(tmp_path, WITH_FIXTURE.replace("PORT", str(port)))
    run_pytest(tmp_path, "2 passed", "-Wignore", *options_of(sample("suite-fixed-command", {"9092": port})))


def test_the_registry_at_a_fixed_port_runs_before_the_first_test(tmp_path: Path, port: int) -> None:
    write_files(tmp_path, WITH_REGISTRY.replace("PORT", str(port)))
    run_pytest(tmp_path, "1 passed", "test_registry.py", f"--klamm-registry-port={port}", "--klamm-brokers=1")


def test_workers_share_the_fixed_port_and_are_refused_the_fixture(tmp_path: Path, port: int) -> None:
    write_files(tmp_path, WITH_FIXTURE)
    options = options_of(sample("suite-fixed-command", {"9092": port}))
    assert "without -n" in run_pytest(tmp_path, "1 passed, 1 error", "-p", "xdist.plugin", "-n2", "-Wignore", *options)


@pytest.mark.parametrize("file", ["test_containers.py", "test_others.py"])
def test_containers_start_without_docker(tmp_path: Path, port: int, file: str, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("testcontainers")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")
    write_files(tmp_path, sample("suite-containers-test"), OTHER_CONTAINERS.replace("PORT", str(port)))
    outcome = "1 passed" if file == "test_containers.py" else "3 passed"
    run_pytest(tmp_path, outcome, file, "-Wignore", *options_of(sample("suite-containers-command")))


def test_run_returns_the_exit_code_and_leaves_nothing(
    tmp_path: Path, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SCHEMA_REGISTRY_URL", "http://127.0.0.1:1")
    (tmp_path / "suite.sh").write_text(BESIDE_A_CLUSTER.replace("PORT", str(port)))
    command = sample("suite-run", {"9092": port, "-- go test ./...": "--env BROKERS -- sh suite.sh"})
    run_shell(command, tmp_path, exit_code=7)
    assert_gone(Path((tmp_path / "folder").read_text().strip()))


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 143), (signal.SIGINT, 130), (signal.SIGKILL, -9)])
def test_a_signal_ends_the_program_and_the_cluster(number: int, code: int) -> None:
    def heed_signals() -> None:  # whatever the runner of these tests ignores
        for each in (signal.SIGINT, signal.SIGHUP):
            signal.signal(each, signal.SIG_DFL)

    command = [str(KLAMM), "run", "--brokers=1", "--", sys.executable, "-uc", WAITS_FOR_SIGNALS]
    null, pipe = subprocess.DEVNULL, subprocess.PIPE
    with subprocess.Popen(command, stdin=null, stdout=pipe, stderr=null, text=True, preexec_fn=heed_signals) as running:
        assert running.stdout is not None
        pid, folder = running.stdout.readline().split()
        running.send_signal(signal.SIGHUP)
        assert running.stdout.readline() == "True\n"
        running.send_signal(number)
        assert running.wait(WAIT_S) == code
    wait_for(lambda: not Path(folder).exists())
    assert_gone(Path(folder))
    assert not psutil.pid_exists(int(pid)) or psutil.Process(int(pid)).status() == psutil.STATUS_ZOMBIE


def assert_gone(folder: Path) -> None:
    assert not folder.exists()
    found = psutil.process_iter(["cmdline", "cwd"])
    assert [each.info for each in found if str(folder) in str(each.info)] == []


def test_up_takes_settings_and_ids_and_reset_keeps_them(tmp_path: Path, port: int) -> None:
    ports = [f"--{kind}-port={port + step}" for step, kind in enumerate(("broker", "controller", "kafka", "http"))]
    up = " ".join([sample("suite-up", {"\\\n": ""}).strip(), "--controllers=1", *ports])
    for wrong in ("num.partitons=3", "min.insync.replicas=many"):
        assert run_klamm(*options_of(up), "--setting", wrong, folder=tmp_path).returncode in (1, 2)
        assert not (tmp_path / ".klamm").exists()
    try:
        run_shell(f"{up} --setting unclean.leader.election.enable=true; klamm down; {up}; klamm reset", tmp_path)
        with Kit.attach(tmp_path / ".klamm") as kit:
            orders = kit.topic("orders")
            orders.seed(["first"])
            assert (orders.leader(), len(orders.records())) == (0, 1)
        shown = run_shell("klamm configs describe", tmp_path)
        lines = [line.split()[:2] for line in shown.replace("=", " ").splitlines()]
        assert ["unclean.leader.election.enable", "true"] in lines, shown
        assert "num.partitions" in run_shell("klamm up --setting num.partitions=4", tmp_path, exit_code=2)
    finally:
        run_shell("klamm down", tmp_path)
