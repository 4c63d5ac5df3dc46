"""`pytest --klamm-testcontainers`: local clusters take the place of testcontainers' Kafka and Redpanda containers.

The classes of testcontainers stay as they are. Only the two objects of Docker behind such a container are replaced, so
subclasses, wait strategies and a plain `DockerContainer` with a Kafka image work too. Other images still need Docker.

This is the only module that uses private names of testcontainers. tests/unit/testing/test_library_names.py lists them,
and fails if one is gone.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import pytest

from ..deploy.image.environment import named_settings
from ..deploy.image.other_images import with_apaches_names
from ..deploy.local import LocalCluster
from ..deploy.machine.errors import DeployError
from ..deploy.machine.registry_extra import check_registry_extra
from ..proto.install_advice import install_advice
from .kit import TEST_SETTINGS
from .kit_registry import KitRegistry
from .relay import Relay

try:
    from docker.errors import DockerException  # type: ignore[import-untyped]
    from testcontainers.core import container as containers
    from testcontainers.core import network as networks
    from testcontainers.core.config import ConnectionMode
    from testcontainers.core.docker_client import DockerClient
except ImportError as error:
    raise ImportError(
        f"--klamm-testcontainers needs testcontainers: {install_advice('klamm[testcontainers]')}"
    ) from error

_BROKER_CLASSES: Final = frozenset({"KafkaContainer", "RedpandaContainer"})
_BROKER_IMAGE: Final = re.compile(r"(.*/)?(kafka|kafka-native|cp-kafka|cp-server|confluent-local|redpanda)([:@][^/]*)?")
_REGISTRY_IMAGE: Final = re.compile(r"(.*/)?cp-schema-registry([:@][^/]*)?")
_REDPANDA_REGISTRY_PORTS: Final = (8081, 18081)
_OF_DEPLOYMENT: Final = re.compile(
    r"(advertised|listener|controller|zookeeper|process|inter\.broker|metadata\.log)\..*|listeners|log\.dirs?"
)
"""Settings for the addresses, roles and folders of a container, which a local cluster chooses itself."""
_READY_LINES: Final = """Klamm stands in for this container. These are the lines that tests wait for:
[KafkaServer id={id}] started (kafka.server.KafkaServer)
[KafkaRaftServer nodeId={id}] Kafka Server started
Transitioning from RECOVERY to RUNNING
Started Kafka API server
Successfully started Redpanda!
Server started, listening for requests...
"""


@contextlib.contextmanager
def replace_containers(settings: Mapping[str, str]) -> Iterator[None]:
    """Patches testcontainers during the block. `settings` take precedence over the variables of a container."""
    start_in_docker = containers.DockerContainer.start
    create = networks.Network.create
    remove = networks.Network.remove
    started: list[_StandIn] = []

    def start(container: Any) -> Any:
        is_broker = any(kind.__name__ in _BROKER_CLASSES for kind in type(container).__mro__)
        if not (is_broker or _BROKER_IMAGE.fullmatch(container.image) or _REGISTRY_IMAGE.fullmatch(container.image)):
            return start_in_docker(container)
        container._configure()
        started.append(stand_in := _StandIn(container))
        container._container = container._docker = stand_in
        stand_in.launch(settings, started)
        return container

    def create_network(network: Any) -> Any:
        network._network = None
        with contextlib.suppress(DockerException):  # without Docker, there are only stand-ins, which need no network
            create(network)
        return network

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(containers, "DockerClient", _LateDockerClient)
        patch.setattr(networks, "DockerClient", _LateDockerClient)
        patch.setattr(containers.DockerContainer, "start", start)
        patch.setattr(networks.Network, "create", create_network)
        patch.setattr(networks.Network, "remove", lambda network: network._network and remove(network))
        try:
            yield
        finally:
            for stand_in in started:
                stand_in.remove()


class _LateDockerClient:
    """Connects to Docker at its first use. The real one connects as soon as a container is declared."""

    def __init__(self, **options: Any) -> None:
        self._connect = functools.cache(lambda: DockerClient(**options))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connect(), name)


class _StandIn:
    """Has the methods of Docker's container and of testcontainers' client that a test can use without a shell."""

    def __init__(self, container: Any) -> None:
        self.client = self
        self.id = self.short_id = self.name = container._name or f"klamm-{id(self):x}"
        self.status = "created"
        self._container = container
        self._relays: dict[int, Relay] = {}
        self._stack = contextlib.ExitStack()
        self._is_registry = bool(_REGISTRY_IMAGE.fullmatch(container.image))

    def launch(self, settings: Mapping[str, str], others: list[_StandIn]) -> None:
        """Starts a cluster, or a schema registry for one of the `others`, and serves the container's ports."""
        variables = {name: str(value) for name, value in self._container.env.items()}
        if self._is_registry:
            check_registry_extra()
            broker = _broker_at(variables.get("SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS", ""), others)
            self._cluster: LocalCluster = broker._cluster
            self._registry: KitRegistry = broker._registry
            self._registry.start()
        else:
            self._cluster = self._stack.enter_context(_cluster_for(variables, settings))
            self._registry = KitRegistry(self._cluster)
        self._broker = self._cluster.layout.brokers[0]
        for inside, outside in self._container.ports.items():
            port = _number(inside)
            is_registry = self._is_registry or port in _REDPANDA_REGISTRY_PORTS
            ports = self._registry.ports if is_registry else lambda: [self._broker.kafka_port or 0]
            self._relays[port] = self._stack.enter_context(contextlib.closing(Relay(ports, _number(outside or 0))))
        self.start()  # an earlier container may have left the registry stopped

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"Klamm stands in for this container, and has no {name!r}; run this test with Docker")

    def get_connection_mode(self) -> ConnectionMode:
        return ConnectionMode.docker_host

    def host(self) -> str:
        return "127.0.0.1"

    def port(self, container_id: str, port: int | str) -> int:
        if _number(port) not in self._relays:
            raise ConnectionError(f"the container does not expose port {port}")
        return self._relays[_number(port)].port

    def logs(self, *, stdout: bool = True, **options: Any) -> bytes:
        return _READY_LINES.format(id=self._broker.node_id).encode() if stdout else b""

    def _do_nothing(self, *arguments: Any, **options: Any) -> bool:
        return True

    close = reload = put_archive = _do_nothing  # the archive is a script that would start Kafka

    def start(self, **options: Any) -> None:
        if not self._cluster.is_running(self._node):
            self._cluster.start_node(self._node)
        self.status = "running"

    def stop(self, **options: Any) -> None:
        self._cluster.stop_node(self._node)
        self.status = "exited"

    def kill(self) -> None:
        self._cluster.kill(self._node)
        self.status = "exited"

    def restart(self, **options: Any) -> None:
        self._cluster.restart(self._node)
        self.status = "running"

    def pause(self) -> None:
        self._cluster.pause(self._node)
        self.status = "paused"

    def unpause(self) -> None:
        self._cluster.resume(self._node)
        self.status = "running"

    def remove(self, **options: Any) -> None:
        self._stack.close()
        self.status = "removing"

    @property
    def _node(self) -> str:
        return (self._cluster.layout.registries[0] if self._is_registry else self._broker).name


def _cluster_for(variables: Mapping[str, str], settings: Mapping[str, str]) -> LocalCluster:
    """Returns a cluster with the settings in a container's variables.

    :raises DeployError: the variables ask for something that one plain broker cannot imitate
    """
    named = named_settings(with_apaches_names(variables), [])
    protocols = dict(re.findall(r"([\w-]+):(\w+)", named.get("listener.security.protocol.map", "")))
    names = re.findall(r"([\w-]+)://", named.get("listeners") or named.get("advertised.listeners", ""))
    is_protected = any(re.match("SSL|SASL", protocols.get(name, name)) for name in names)
    if is_protected or "," in named.get("controller.quorum.voters", ""):
        raise DeployError("Klamm cannot stand in for a container with TLS, logins or other nodes; run it with Docker")
    node_id = max(0, int(named.pop("node.id", named.pop("broker.id", "1"))))
    own = {name: value for name, value in named.items() if not _OF_DEPLOYMENT.fullmatch(name)}
    # As in Kafka, a name that the broker does not know is only a warning.
    chosen = {**TEST_SETTINGS, "config.strict.enable": "false", **own, **settings}
    return LocalCluster(1, 1, settings=chosen, first_broker_id=node_id, testing=True, spare=False)


def _broker_at(servers: str, started: list[_StandIn]) -> _StandIn:
    """Returns the broker whose host name is in `servers`, or else the newest one."""
    brokers = [stand_in for stand_in in reversed(started) if stand_in.status == "running" and not stand_in._is_registry]
    if not brokers:
        raise DeployError("a schema registry needs a Kafka container; start that first")
    hosts = set(re.findall(r"([\w.-]+):\d", servers))
    for broker in brokers:
        if hosts & {
            broker.name,
            broker._container._kwargs.get("hostname"),
            *(broker._container._network_aliases or ()),
        }:
            return broker
    return brokers[0]


def _number(port: int | str) -> int:
    """Reads a port such as 9092 or "9092/tcp"."""
    return int(str(port).partition("/")[0])
