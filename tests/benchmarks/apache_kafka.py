"""Apache Kafka in KRaft mode from its published jars: a cluster of real processes with stock settings.

Each node is both broker and controller. The settings are those of the release's config/server.properties, and the heap
and the garbage collector are those of its start scripts. The garbage collector's log and JMX are left out, because they
only cost time. Kafka's own log is left out too, because the jars have no back end for it.
"""

import base64
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Final

from contract.kafka_tools import KafkaTools, compiled, kafka_version
from klamm.deploy.machine import reaper
from klamm.deploy.machine.node_process import dismiss_reaper
from klamm.deploy.machine.ports import PortReservation

HOST: Final = "127.0.0.1"
START_SECONDS_MAX: Final = 120.0
STOP_SECONDS_MAX: Final = 420.0
"""A broker allows five minutes for its controlled shutdown, and may need them if the quorum stops at the same time."""
POLL_SECONDS: Final = 0.01

HEAP: Final = ("-Xmx1G", "-Xms1G")
COLLECTOR: Final = (
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
)
STOCK: Final = {
    "process.roles": "broker,controller",
    "inter.broker.listener.name": "PLAINTEXT",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "num.network.threads": "3",
    "num.io.threads": "8",
    "socket.send.buffer.bytes": "102400",
    "socket.receive.buffer.bytes": "102400",
    "socket.request.max.bytes": "104857600",
    "num.partitions": "1",
    "offsets.topic.replication.factor": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "log.retention.hours": "168",
    "log.segment.bytes": "1073741824",
    "log.retention.check.interval.ms": "300000",
}

SAFE_STATE: Final = {
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
    "share.coordinator.state.topic.replication.factor": "3",
    "share.coordinator.state.topic.min.isr": "2",
}
"""Kafka's defaults, which its config/server.properties lowers for a single broker."""


FEW_PARTITIONS: Final = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
}
"""These settings are for tests. Kafka's defaults are 50, 50, and three seconds."""

PROTOCOLS: Final = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT"
"""The protocol of every listener that a node can have."""

LOGINS: Final = {
    "listener.security.protocol.map": PROTOCOLS,
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "listener.name.login.scram-sha-256.sasl.jaas.config": (
        "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    ),
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "group.consumer.session.timeout.ms": "600000",  # a test may have a member without heartbeats
    "group.consumer.max.session.timeout.ms": "600000",
}
"""These settings are for tests. ACLs apply at the LOGIN listener, and the other listeners allow everything."""


class KafkaNodeError(Exception):
    """A node could not be formatted, or did not start or stop in time."""


def version() -> str:
    """Returns the version of Apache Kafka."""
    return kafka_version()


def tiered_storage(folder: Path, delay_ms: int = 0) -> dict[str, str]:
    """Returns the settings with which a single node tiers topics into this folder, and each call takes this long.

    :raises NoKafkaToolsError: the plug-in cannot be compiled.
    """
    plug_in = Path(__file__).with_name("programs") / "FolderStorage.java"
    return {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": plug_in.stem,
        "remote.log.storage.manager.class.path": compiled(plug_in, KafkaTools().class_path).rpartition(":")[2],
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
        "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
        "rlmm.config.remote.log.metadata.topic.min.isr": "1",
        "rsm.config.folder": str(folder),
        "rsm.config.delay.ms": str(delay_ms),
        "log.initial.task.delay.ms": "0",
    }


class ApacheKafka:
    """Nodes 1 to n, on free ports and in a temporary folder. `close` ends them and removes the folder.

    If this process is killed, Klamm's reaper cleans up.
    """

    def __init__(
        self,
        brokers: int,
        *,
        starts_quickly: bool = False,
        settings: Mapping[str, str] | None = None,
    ) -> None:
        """Formats the nodes' folders. `starts_quickly` is for tests, because such nodes are slow under load.

        :raises NoKafkaToolsError: there is no Java, or the jars cannot be downloaded.
        :raises KafkaNodeError: formatting failed.
        """
        self._tools = KafkaTools()
        self._node_java = self._tools.java if starts_quickly else ("java", *HEAP, *COLLECTOR)
        self._settings = {**(STOCK | FEW_PARTITIONS | LOGINS if starts_quickly else STOCK), **(settings or {})}
        self._token = uuid.uuid4().hex
        self._folder = Path(tempfile.gettempdir()) / f"kafka-{self._token[:12]}"
        self._reservations = [PortReservation(HOST) for _ in range(3 * brokers)]
        ports = [reservation.port for reservation in self._reservations]
        self._ports = dict(enumerate(ports[:brokers], start=1))
        self._controller_ports = dict(enumerate(ports[brokers : 2 * brokers], start=1))
        self._login_ports = dict(enumerate(ports[2 * brokers :], start=1)) if starts_quickly else {}
        self._children: dict[int, subprocess.Popen[bytes]] = {}
        self._reaper = self._start_reaper()
        try:
            self._format()
        except BaseException:
            self.close()
            raise

    @property
    def servers(self) -> str:
        """Every broker's address, joined by commas."""
        return ",".join(f"{HOST}:{port}" for port in self._ports.values())

    @property
    def addresses(self) -> dict[int, tuple[str, int]]:
        """Host and port of each node by its id."""
        return {node: (HOST, port) for node, port in self._ports.items()}

    @property
    def login_addresses(self) -> dict[int, tuple[str, int]]:
        """The listeners where users log in with SCRAM. Only nodes that start quickly have one."""
        return {node: (HOST, port) for node, port in self._login_ports.items()}

    def data_folder(self, node: int) -> Path:
        """The folder in the node's `log.dirs`."""
        return self._folder / str(node) / "data"

    def start(self) -> None:
        """Starts all nodes that are down, and returns when each accepts connections.

        :raises KafkaNodeError: a node did not start.
        """
        down = [node for node in self._ports if node not in self._children]
        for node in down:
            self._spawn(node)
        for node in down:
            self._await_port(node)

    def stop(self) -> None:
        """Shuts all nodes down cleanly, and keeps their data.

        :raises KafkaNodeError: a node did not end in time and was killed.
        """
        for child in self._children.values():
            child.send_signal(signal.SIGTERM)
        deadline, killed = time.monotonic() + STOP_SECONDS_MAX, []
        for node, child in self._children.items():
            try:
                child.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()
                killed.append(node)
        self._children.clear()
        if killed:
            raise KafkaNodeError(f"nodes {killed} did not stop within {STOP_SECONDS_MAX:g} s")

    def kill(self, node: int) -> None:
        """Sends SIGKILL to a node, and returns when its process has ended."""
        child = self._children.pop(node)
        child.kill()
        child.wait()

    def start_node(self, node: int) -> None:
        """Starts a node that is down, and returns when it accepts connections."""
        self._spawn(node)
        self._await_port(node)

    def active_controller(self) -> int:
        """Returns the id of the node that leads the metadata quorum."""
        from kafka.admin import KafkaAdminClient  # type: ignore[import-untyped]

        admin = KafkaAdminClient(bootstrap_servers=self.servers.split(","))
        try:
            (topic,) = admin.describe_metadata_quorum()["topics"]
            return int(topic["partitions"][0]["leader_id"])
        finally:
            admin.close()

    def quorum_is_caught_up(self) -> bool:
        """Returns True if all nodes run. A node's broker serves only after its controller has joined the quorum."""
        return all(child.poll() is None for child in self._children.values())

    def pids(self) -> list[int]:
        """Returns the ids of all the cluster's processes. It has none but the nodes."""
        return self.node_pids()

    def node_pids(self) -> list[int]:
        """Returns the process ids of the running nodes."""
        return [child.pid for child in self._children.values()]

    def close(self) -> None:
        """Ends all nodes at once and removes the folder. May be called twice."""
        for child in self._children.values():
            child.kill()
            child.wait()
        self._children.clear()
        for reservation in self._reservations:
            reservation.close()
        dismiss_reaper(self._reaper)
        shutil.rmtree(self._folder, ignore_errors=True)

    # --- processes -----------------------------------------------------------------------------------------------

    def _format(self) -> None:
        cluster_id, voters = _kafka_uuid(), []
        for node in self._ports:
            (self._folder / str(node)).mkdir(parents=True)
            self._config(node).write_text(self._properties(node), encoding="utf-8")
            voters.append(f"{node}@{HOST}:{self._controller_ports[node]}:{_kafka_uuid()}")
        quorum = ("--cluster-id", cluster_id, "--initial-controllers", ",".join(voters))
        for node in self._ports:
            done = self._tools.call("kafka-storage", "format", *quorum, "--config", str(self._config(node)))
            if done.returncode != 0:
                raise KafkaNodeError(f"node {node} could not be formatted: {(done.stdout + done.stderr)[-1000:]}")

    def _properties(self, node: int) -> str:
        listeners = f"PLAINTEXT://{HOST}:{self._ports[node]},CONTROLLER://{HOST}:{self._controller_ports[node]}"
        if node in self._login_ports:
            listeners += f",LOGIN://{HOST}:{self._login_ports[node]}"
        bootstrap = ",".join(f"{HOST}:{port}" for port in self._controller_ports.values())
        own = {
            "node.id": str(node),
            "controller.quorum.bootstrap.servers": bootstrap,
            "listeners": listeners,
            "advertised.listeners": listeners,
            "log.dirs": str(self.data_folder(node)),
        }
        safe = SAFE_STATE if len(self._ports) >= 3 else {}
        return "".join(f"{key}={value}\n" for key, value in (self._settings | safe | own).items())

    def _spawn(self, node: int) -> None:
        log: IO[bytes]
        with self._log(node).open("ab") as log:
            self._children[node] = child = subprocess.Popen(
                [*self._node_java, "-cp", self._tools.class_path, "kafka.Kafka", str(self._config(node))],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self._folder,
                env=os.environ | {reaper.TOKEN_VARIABLE: self._token},
            )
        started = reaper.process_start_time(child.pid)
        assert self._reaper.stdin is not None
        self._reaper.stdin.write(f"{child.pid} {started}\n".encode())
        self._reaper.stdin.flush()

    def _await_port(self, node: int) -> None:
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                socket.create_connection((HOST, self._ports[node]), timeout=1.0).close()
                return
            except OSError:
                if self._children[node].poll() is not None or time.monotonic() >= deadline:
                    output = self._log(node).read_text()[-1000:]
                    raise KafkaNodeError(f"node {node} does not accept connections: {output}") from None
            time.sleep(POLL_SECONDS)

    def _start_reaper(self) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [sys.executable, "-I", "-S", reaper.__file__, str(os.getpid()), self._token, str(self._folder)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            start_new_session=True,
        )

    def _config(self, node: int) -> Path:
        return self._folder / str(node) / "server.properties"

    def _log(self, node: int) -> Path:
        return self._folder / str(node) / "output"


def _kafka_uuid() -> str:
    """Returns a UUID as Kafka writes it: 22 characters of base 64 that do not begin with a dash."""
    while True:
        text = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        if not text.startswith("-"):
            return text
