"""A cluster of Klamm or Apache Kafka in a `Lab`. Node N runs on host N, and is started as an operator would start it.

A `LocalCluster` would not do: its nodes share one address, and have shorter timeouts than the defaults.
"""

import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Self

from confluent_kafka.admin import AdminClient, NewTopic
from harness.network.lab import Lab
from harness.network.observer import Partition, Quorum, View, ask_for_quorum, ask_for_view, ask_to_reassign
from harness.waiting import WAIT_S, wait_for
from klamm.transport.node_identity import NodeName, NodeRole
from klamm.transport.tls.authority import CertificateAuthority

KAFKA_PORT: Final = 9092
GRPC_PORT: Final = 9192
CONTROLLER_PORT: Final = 9292
NODES_PORT: Final = 9392
_OBSERVER_PORT: Final = 9492
"""A port for Kafka's protocol that needs no login even in a secure cluster."""

FEW_PARTITIONS: Final = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
"""The only settings that differ from the defaults. They save processor time, and still let each broker coordinate."""
_USER: Final = "ann"
_PASSWORD: Final = "a-secret-of-the-lab"
_MECHANISM: Final = "SCRAM-SHA-512"
_KLAMM: Final = (sys.executable, "-P", "-m", "klamm.cli")
_KAFKA_CLUSTER_ID: Final = "bmV0d29yay1sYWItMDAwMQ"
_POLL_SECONDS: Final = 0.2
_CRASH: Final = re.compile(r"Traceback \(most recent call last\)|\bCRITICAL\b|Fatal Python error")


class Cluster:
    """Running nodes. When its `with` ends without an exception, it checks that no node has logged a traceback."""

    def __init__(
        self,
        lab: Lab,
        folder: Path,
        *,
        controllers: Sequence[int] = (1, 2, 3),
        brokers: Sequence[int] = (1, 2, 3),
        settings: Mapping[str, object] | None = None,
        secure: bool = False,
        kafka_java: Sequence[str] | None = None,
    ) -> None:
        """Formats and starts the nodes, and waits until each broker knows all others.

        :param folder: where the nodes' settings and logs are kept. Their data is in memory, because a busy disk would
            look like a bad network.
        :param settings: additional settings for all nodes.
        :param secure: whether nodes identify each other by certificates, and clients need TLS and a login.
        :param kafka_java: the command of a JVM that has Apache Kafka's jars, to run those instead of Klamm.
        """
        self.lab = lab
        self.controllers = tuple(controllers)
        self.brokers = tuple(brokers)
        self.nodes = tuple(sorted({*controllers, *brokers}))
        self._folder = folder
        self._data = folder / "data"
        self._is_secure = secure
        self._kafka_java = kafka_java
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._data.mkdir(parents=True)
        with ExitStack() as self._exits:
            subprocess.run(["mount", "-t", "tmpfs", "klamm-lab", self._data], check=True)
            self._exits.callback(subprocess.run, ["umount", "--lazy", self._data], check=True)
            self._exits.callback(self._kill_all)
            if secure:
                self._write_secrets()
            self._format({**FEW_PARTITIONS, **(settings or {})})
            for host in self.nodes:
                self.start(host)
            self.wait_until_in_sync()
            self._exits = self._exits.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._exits.close()
        if error is not None:
            error.add_note(f"The logs of the nodes are in {self._folder}.")
            return
        for host in self.nodes:
            crash = _CRASH.search(log := self.log(host))
            assert crash is None, f"node {host} has logged:\n{log[crash.start() :][:3000]}"

    # --- nodes ---------------------------------------------------------------------------------------------------

    def start(self, host: int) -> None:
        """Starts the node's process, and does not wait for it."""
        program = [*_KLAMM, "node", "start", "--config"]
        if self._kafka_java is not None:
            program = [*self._kafka_java, "kafka.Kafka"]
        self._processes[host] = self._run(host, program)

    def stop(self, host: int, *, kill: bool = False) -> None:
        """Shuts the node down cleanly, or kills it, and waits until its process has ended."""
        process = self._processes.pop(host)
        if kill:
            process.kill()
        else:
            process.terminate()
        process.wait(WAIT_S)

    def log(self, host: int) -> str:
        """Returns all that the node has logged."""
        return (self._folder / f"{host}.log").read_text(encoding="utf-8", errors="replace")

    # --- clients -------------------------------------------------------------------------------------------------

    def sdk_settings(self) -> dict[str, Any]:
        """Returns the arguments with which the SDK connects and logs in."""
        settings = {"bootstrap_servers": self._servers(GRPC_PORT)}
        if self._is_secure:
            settings["security_protocol"] = "SASL_SSL"
            settings["sasl_mechanism"] = _MECHANISM
            settings["sasl_plain_username"] = _USER
            settings["sasl_plain_password"] = _PASSWORD
            settings["ssl_cafile"] = str(self._folder / "ca.pem")
        return settings

    def confluent_settings(self) -> dict[str, Any]:
        """Returns the settings with which confluent-kafka connects and logs in."""
        settings = {"bootstrap.servers": self._servers(KAFKA_PORT), "log_level": "0"}
        if self._is_secure:
            settings["security.protocol"] = "SASL_SSL"
            settings["sasl.mechanism"] = _MECHANISM
            settings["sasl.username"] = _USER
            settings["sasl.password"] = _PASSWORD
            settings["ssl.ca.location"] = str(self._folder / "ca.pem")
        return settings

    def klamm(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs the `klamm` command on the host CLIENT. The result's `stdout` includes its standard error."""
        settings = self.sdk_settings()
        servers = settings.pop("bootstrap_servers")
        login = self._folder / "client.properties"
        _write_properties(login, settings)
        return subprocess.run(
            [*_KLAMM, *words, "--bootstrap-servers", servers],
            env={**os.environ, "COLUMNS": "200", "KLAMM_CLIENT_CONFIG": str(login)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_S,
            check=False,
        )

    def create_topic(self, topic: str, replicas: Sequence[Sequence[int]] | None = None) -> int:
        """Creates a topic, waits until all running brokers know it, and returns the number of its partitions.

        :param replicas: the brokers of each partition, with its leader first. By default, each broker leads one
            partition that has three replicas.
        """
        if replicas is None:
            count = min(3, len(self.brokers))
            replicas = [(self.brokers * 2)[first : first + count] for first in range(len(self.brokers))]
        admin = AdminClient(self.confluent_settings())
        new_topic = NewTopic(topic, len(replicas), replica_assignment=[list(brokers) for brokers in replicas])
        admin.create_topics([new_topic])[topic].result(WAIT_S)
        running = self._processes.keys() & self.brokers
        wait_for(lambda: all(len(self.partitions(topic, broker)) == len(replicas) for broker in running))
        return len(replicas)

    def reassign(self, topic: str, replicas: Sequence[Sequence[int]]) -> None:
        """Begins to move each partition of a topic to these brokers."""
        ask_to_reassign((self.lab.address(self.brokers[0]), _OBSERVER_PORT), topic, replicas)

    # --- questions, which no fault affects -----------------------------------------------------------------------

    def view(self, broker: int) -> View:
        """Returns what this broker tells clients now. The view is empty if it does not respond."""
        return ask_for_view((self.lab.address(broker), _OBSERVER_PORT))

    def partitions(self, topic: str, broker: int) -> list[Partition]:
        """Returns the partitions of a topic, in order, as this broker sees them."""
        return [state for (name, _), state in sorted(self.view(broker).partitions.items()) if name == topic]

    def quorum(self) -> Quorum:
        """Waits until a broker knows an active controller, and returns the answer of the first that does."""
        addresses = [(self.lab.address(broker), _OBSERVER_PORT) for broker in self.brokers]
        return wait_for(lambda: next(filter(None, map(ask_for_quorum, addresses)), None))

    def active_controller(self) -> int:
        """Returns the host of the active controller, like `quorum`."""
        return self.quorum().active

    def is_in_sync(self, broker: int) -> bool:
        """Returns True if this broker sees all brokers in service, and all replicas in sync."""
        view = self.view(broker)
        are_in_sync = all(state.leader >= 0 and state.isr == state.replicas for state in view.partitions.values())
        return are_in_sync and view.brokers == set(self.brokers)

    def wait_until_in_sync(self) -> None:
        """Waits until `is_in_sync` holds for all brokers. :raises AssertionError: a node has ended, or time is up"""
        deadline = time.monotonic() + WAIT_S
        while not all(map(self.is_in_sync, self.brokers)):
            for host, process in self._processes.items():
                assert process.poll() is None, f"node {host} has ended:\n{self.log(host)[-3000:]}"
            assert time.monotonic() < deadline, f"not in sync: {[self.view(broker) for broker in self.brokers]}"
            time.sleep(_POLL_SECONDS)

    # --- setting up ----------------------------------------------------------------------------------------------

    def _servers(self, port: int) -> str:
        return ",".join(f"{self.lab.name(host)}:{port}" for host in self.brokers)

    def _roles(self, host: int) -> list[NodeRole]:
        hosts_by_role = {NodeRole.BROKER: self.brokers, NodeRole.CONTROLLER: self.controllers}
        return [role for role, hosts in hosts_by_role.items() if host in hosts]

    def _write_secrets(self) -> None:
        authority = CertificateAuthority.create("lab", time.time())
        (self._folder / "ca.pem").write_bytes(authority.certificate)
        (self._folder / "password").write_text(_PASSWORD, encoding="ascii")
        for host in self.nodes:
            uris = [str(NodeName("lab", role, host)) for role in self._roles(host)]
            key_store = self._folder / f"{host}.pem"
            key_store.touch(mode=0o600)
            key_store.write_bytes(authority.issue(f"node-{host}", hosts=[self.lab.name(host)], uris=uris))

    def _format(self, settings: Mapping[str, object]) -> None:
        for host in self.nodes:
            _write_properties(self._folder / f"{host}.properties", {**self._properties(host), **settings})
        if self._kafka_java is not None:
            hosts = self.nodes
            program = [*self._kafka_java, "kafka.tools.StorageTool", "format", "--cluster-id", _KAFKA_CLUSTER_ID]
        else:
            hosts = self.controllers
            program = [*_KLAMM, "node", "format", "new"]
        if self._is_secure:
            program += ["--add-scram", f"{_MECHANISM}=[name={_USER},password-file={self._folder / 'password'}]"]
        processes = {host: self._run(host, [*program, "--config"]) for host in hosts}
        for host, process in processes.items():
            assert process.wait(WAIT_S) == 0, f"node {host} could not be formatted:\n{self.log(host)}"

    def _properties(self, host: int) -> dict[str, object]:
        voters = [f"{voter}@{self.lab.name(voter)}:{CONTROLLER_PORT}" for voter in self.controllers]
        properties: dict[str, object] = {
            "node.id": host,
            "process.roles": ",".join(self._roles(host)),
            "controller.quorum.voters": ",".join(voters),
            **self._listeners(host),
        }
        if host in self.controllers:
            properties["metadata.log.dir"] = self._data / f"controller-{host}"
        if host in self.brokers:
            properties["log.dirs"] = self._data / f"broker-{host}"
        if self._kafka_java is not None:
            properties.setdefault("log.dirs", properties.get("metadata.log.dir"))
            properties["controller.listener.names"] = "CONTROLLER"
            properties["inter.broker.listener.name"] = "NODES"
            properties["min.insync.replicas"] = 2  # Klamm's default
        if self._is_secure:
            properties["listener.name.nodes.ssl.keystore.location"] = self._folder / f"{host}.pem"
            properties["listener.name.nodes.ssl.truststore.location"] = self._folder / "ca.pem"
        if self._is_secure and host in self.brokers:
            properties["ssl.keystore.location"] = self._folder / f"{host}.pem"
            properties["sasl.enabled.mechanisms"] = _MECHANISM
        return properties

    def _listeners(self, host: int) -> dict[str, str]:
        is_kafka = self._kafka_java is not None
        ports = {"CONTROLLER": CONTROLLER_PORT} if host in self.controllers else {}
        if host in self.brokers:
            ports |= {"NODES": NODES_PORT, "KAFKA": KAFKA_PORT, "OBSERVER": _OBSERVER_PORT}
        if host in self.brokers and not is_kafka:
            ports["GRPC"] = GRPC_PORT
        properties = {"listeners": ",".join(f"{name}://0.0.0.0:{port}" for name, port in ports.items())}
        advertised = [
            f"{name}://{self.lab.name(host)}:{port}" for name, port in ports.items() if is_kafka or name != "CONTROLLER"
        ]
        if advertised:
            properties["advertised.listeners"] = ",".join(advertised)
        for_clients = "SASL_SSL" if self._is_secure else "PLAINTEXT"
        others = "CONTROLLER:PLAINTEXT,NODES:PLAINTEXT" if is_kafka else f"GRPC:{for_clients}"
        if host in self.brokers or is_kafka:
            properties["listener.security.protocol.map"] = f"KAFKA:{for_clients},OBSERVER:PLAINTEXT,{others}"
        return properties

    def _run(self, host: int, program: Sequence[str]) -> subprocess.Popen[bytes]:
        command = [*program, self._folder / f"{host}.properties"]
        with (self._folder / f"{host}.log").open("ab") as log:
            return self.lab.start(host, command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _kill_all(self) -> None:
        for host in list(self._processes):
            self.stop(host, kill=True)


def _write_properties(path: Path, properties: Mapping[str, object]) -> None:
    path.touch(mode=0o600)
    path.write_text("".join(f"{key}={value}\n" for key, value in properties.items()), encoding="utf-8")
