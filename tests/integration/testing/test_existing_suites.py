"""Suites that know nothing of Klamm: a fixed port, testcontainers, `klamm run`, and the settings of `klamm up`."""

import signal
import subprocess
import sys
import venv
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
    with pytest.raises(ConnectionError, match="SASL_PLAINTEXT"), KafkaContainer(security_protocol="SASL_PLAINTEXT"):
        pass
    with pytest.raises(ConnectionError, match="SSL"):
        DockerContainer("apache/kafka").with_env("KAFKA_LISTENERS", "SSL://:9093").start()
"""
OWN_CONTAINER = """# test_own.py
import pytest
from confluent_kafka.admin import AdminClient
from testcontainers.core.container import DockerContainer


class OwnKafka(DockerContainer):
    def __init__(self):
        super().__init__("confluentinc/cp-kafka:7.6.0")
        self.host = self.get_docker_client().host()
        self.with_exposed_ports(9093, 9094, 9095).with_envs(
            KAFKA_LISTENERS="SSL://:9094,outside://0.0.0.0:9093,users://[::]:9095",
            KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="SSL:SSL,outside:PLAINTEXT,USERS:SASL_SSL",
            KAFKA_SSL_KEYSTORE_LOCATION="/etc/kafka/secrets/server.jks",
            KAFKA_SSL_CLIENT_AUTH="required",
            KAFKA_SASL_ENABLED_MECHANISMS="GSSAPI",
            KAFKA_SECURITY_INTER_BROKER_PROTOCOL="SSL",
        )


@pytest.fixture(scope="module")
def kafka():
    with OwnKafka() as kafka:
        yield kafka


def test_only_the_plain_listener_is_served(kafka):
    assert AdminClient({"bootstrap.servers": f"{kafka.host}:{kafka.get_exposed_port(9093)}"}).list_topics(timeout=30)
    for port, protocol in ((9094, "SSL"), (9095, "SASL_SSL")):
        with pytest.raises(ConnectionError, match=f"{port}, which uses {protocol}"):
            kafka.get_exposed_port(port)


def test_each_start_is_logged(kafka):
    wrapped = kafka.get_wrapped_container()
    counts = []
    for action in ("start", "stop", "start", "restart", "pause", "unpause"):
        getattr(wrapped, action)()
        counts.append(kafka.get_logs()[0].count(b"Kafka Server started"))
    assert counts == [1, 1, 2, 3, 3, 3]
    assert b"".join(wrapped.logs(stream=True)) == wrapped.logs()


def test_a_container_that_never_started_can_be_stopped():
    OwnKafka().stop()
"""
WITH_OWN_FIXTURE = """# test_own_fixture.py
import pytest
from kafka import KafkaProducer


@pytest.mark.parametrize("time", [1, 2])
def test_each_test_begins_empty(bootstrap_servers, time):
    producer = KafkaProducer(bootstrap_servers=bootstrap_servers)
    assert producer.send("orders", b"first", partition=2).get(timeout=30).offset == 0
    producer.close()
"""
WITH_LOGIN = """# test_login.py
from confluent_kafka import Producer


def is_let_in(password):
    answers = []
    login = {"sasl.mechanism": "PLAIN", "sasl.username": "shop", "sasl.password": password}
    address = {"bootstrap.servers": "localhost:PORT", "security.protocol": "SASL_PLAINTEXT"}
    producer = Producer({**address, **login, "error_cb": lambda error: answers.append(error.name())})
    producer.produce("orders", b"first", on_delivery=lambda error, _: answers.append(error))
    while not {None, "_AUTHENTICATION"} & set(answers):
        producer.poll(1)
    return None in answers


def test_only_the_right_password_is_accepted():
    assert is_let_in("shop-secret")
    assert not is_let_in("a guess")
"""
WITHOUT_KLAMM = """
import importlib.util, socket, struct
assert importlib.util.find_spec("klamm") is None
with socket.create_connection(("localhost", PORT)) as broker:
    broker.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
    assert broker.recv(1)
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


@pytest.mark.parametrize(("file", "count"), [("test_containers.py", 1), ("test_others.py", 3), ("test_own.py", 3)])
def test_containers_start_without_docker(
    tmp_path: Path, port: int, file: str, count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("testcontainers")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none")
    write_files(tmp_path, sample("suite-containers-test"), OTHER_CONTAINERS.replace("PORT", str(port)), OWN_CONTAINER)
    run_pytest(tmp_path, f"{count} passed", file, "-Wignore", *options_of(sample("suite-containers-command")))


def test_a_kit_takes_the_place_of_a_fixture(tmp_path: Path) -> None:
    write_files(tmp_path, sample("suite-kit-fixture"), WITH_OWN_FIXTURE)
    run_pytest(tmp_path, "2 passed", "-Wignore")


def test_a_suite_logs_in(tmp_path: Path, port: int) -> None:
    write_files(tmp_path, sample("suite-login-settings"), WITH_LOGIN.replace("PORT", str(port)))
    run_pytest(tmp_path, "1 passed", "test_login.py", "-Wignore", f"--klamm-port={port}", "--klamm-brokers=1")


def test_a_suite_logs_in_by_scram(tmp_path: Path, port: int) -> None:
    with_scram = WITH_LOGIN.replace("PORT", str(port)).replace('"PLAIN"', '"SCRAM-SHA-512"')
    write_files(tmp_path, with_scram)
    run_shell(sample("suite-login-scram", {"9092": port, "pytest": "pytest test_login.py -Wignore"}), tmp_path)


def test_run_serves_a_project_in_another_environment(tmp_path: Path, port: int) -> None:
    venv.create(tmp_path / ".venv")
    (tmp_path / "suite.py").write_text(WITHOUT_KLAMM.replace("PORT", str(port)))
    command = sample("suite-older-python", {"9092": port, "-m pytest": "suite.py"}).splitlines()[-1]
    run_shell(command, tmp_path)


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
