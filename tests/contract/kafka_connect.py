"""Kafka Connect with exactly-once sources: a worker copies a file to a topic, and the topic to another file.

It logs in over TLS, and has only the permissions that docs/reference/permissions.md lists.
tests/README.md says how to run this.
`make test-all` does not, because each start of a worker takes ten seconds of processor time.
"""

import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition
from contract.documented_acls import grant_documented
from contract.kafka_tools import KafkaTools, NoKafkaToolsError, connect_jars
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.ports import PortReservation

pytestmark = pytest.mark.timeout(600)  # Maven may have to bring the jars first

USER = "copier"
GROUP = "copies"
SOURCE, TOPIC, SINK = "reader", "lines", "writer"
LINES = [f"line {number} ".ljust(1023, ".") for number in range(1000)]
"""Each is as long as what the source reads at a time. It would keep some shorter ones until the file grows."""
FILE = "org.apache.kafka.connect.file.FileStream"
TEXT = "org.apache.kafka.connect.storage.StringConverter"


@pytest.fixture
def connect() -> list[str]:
    """The command of a worker, without its file of settings."""
    try:
        tools = KafkaTools()
        jars = f"{connect_jars()}/*"
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return [*tools.java, quiet, "-cp", jars, "org.apache.kafka.connect.cli.ConnectDistributed"]


def settings_of_worker(cluster: LocalCluster, port: int) -> dict[str, Any]:
    """Its connectors log in as the same user."""
    login = cluster.client_settings("java", USER)
    clients = ("", "producer.", "consumer.", "admin.")
    settings = {f"{client}{key}": value for client in clients for key, value in login.items()}
    for store in ("config", "offset", "status"):
        settings |= {f"{store}.storage.topic": f"{GROUP}-{store}", f"{store}.storage.replication.factor": 1}
    return settings | {
        "group.id": GROUP,
        "exactly.once.source.support": "enabled",
        "consumer.isolation.level": "read_committed",
        "key.converter": TEXT,
        "value.converter": TEXT,
        "listeners": f"http://127.0.0.1:{port}",
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
        "plugin.discovery": "service_load",  # does not search all jars
        "session.timeout.ms": 6000,  # after a kill, the group waits this long for the dead worker
        "heartbeat.interval.ms": 500,
        "scheduled.rebalance.max.delay.ms": 0,
    }


class Worker:
    """Asks a running worker for something."""

    def __init__(self, cluster: LocalCluster, process: subprocess.Popen[bytes], port: int, log: Path) -> None:
        self._cluster = cluster
        self._process = process
        self._address = f"http://127.0.0.1:{port}/connectors"
        self._log = log

    def run_connector(self, name: str, config: dict[str, str]) -> None:
        """Returns when the worker has accepted the connector."""
        body, headers = json.dumps(config).encode(), {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self._address}/{name}/config", body, headers, method="PUT")

        def is_accepted() -> bool:
            try:
                with urllib.request.urlopen(request, timeout=WAIT_S) as response:
                    return bool(response.status < 300)
            except urllib.error.HTTPError as error:
                assert error.code in (404, 409, 500, 503), error.read()  # it is starting, or its group rebalances
                error.close()
            except OSError:
                pass  # it does not listen yet
            return False

        self.wait_until(is_accepted, f"connector {name}")

    def wait_until(self, condition: Callable[[], bool], what: str) -> None:
        """:raises AssertionError: the worker ends before the condition holds"""

        def holds() -> bool:
            assert self._process.poll() is None, self._log.read_text(encoding="utf-8")[-3000:]
            return condition()

        self._cluster.wait_until(holds, timeout_s=WAIT_S, what=what)


@contextmanager
def running(connect: list[str], cluster: LocalCluster, folder: Path) -> Iterator[Worker]:
    """Runs a worker, and ends it like a crash."""
    log, properties = folder / "worker.log", folder / "worker.properties"
    with closing(PortReservation()) as reservation, log.open("ab") as output:
        lines = (f"{key}={value}\n" for key, value in settings_of_worker(cluster, reservation.port).items())
        properties.write_text("".join(lines), encoding="utf-8")
        with subprocess.Popen([*connect, str(properties)], stdout=output, stderr=output) as process:
            try:
                yield Worker(cluster, process, reservation.port, log)
            finally:
                process.kill()


def copy_between_files(worker: Worker, source: Path, copy: Path) -> None:
    """Starts both connectors. The source commits ten lines at a time."""
    reading = {"connector.class": f"{FILE}SourceConnector", "file": str(source), "topic": TOPIC, "batch.size": "10"}
    worker.run_connector(SOURCE, reading | {"exactly.once.support": "required"})
    worker.run_connector(SINK, {"connector.class": f"{FILE}SinkConnector", "file": str(copy), "topics": TOPIC})


def lines_in(file: Path) -> set[str]:
    return set(file.read_text(encoding="utf-8").splitlines()) if file.exists() else set()


def committed_lines(settings: dict[str, Any]) -> list[str]:
    """All that is in the topic now, in its order."""
    reader = {"group.id": "nobody", "isolation.level": "read_committed", "enable.partition.eof": True}
    consumer = Consumer(settings | reader)
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    values: list[str] = []
    while (message := consumer.poll(WAIT_S)) is not None and message.error() is None:
        values.append((message.value() or b"").decode())
    consumer.close()
    return values


def test_each_line_is_copied_to_the_topic_once_although_the_worker_is_killed(
    connect: list[str], tmp_path: Path
) -> None:
    source, copy = tmp_path / "source.txt", tmp_path / "copy.txt"
    with LocalCluster(1, 1, combined=True, secure=True) as cluster:
        with Admin(**cluster.client_settings("klamm", "admin")) as admin:
            admin.create_topics([NewTopic(TOPIC, 1)])
        grant_documented(cluster, USER)
        source.write_text("".join(f"{line}\n" for line in LINES[:500]), encoding="utf-8")
        with running(connect, cluster, tmp_path) as worker:
            copy_between_files(worker, source, copy)
            worker.wait_until(lambda: bool(lines_in(copy)), "the first line")
        with source.open("a", encoding="utf-8") as file:
            file.writelines(f"{line}\n" for line in LINES[500:])
        with running(connect, cluster, tmp_path) as worker:
            worker.wait_until(lambda: lines_in(copy) >= set(LINES), "the last line")
        assert committed_lines(cluster.client_settings("confluent-kafka", "admin")) == LINES
