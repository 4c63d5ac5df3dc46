"""`pytest --klamm-testcontainers`: local clusters take the place of testcontainers' Kafka and Redpanda containers.

The classes of testcontainers stay as they are. Only the two objects of Docker behind such a container are replaced, so
subclasses, wait strategies and a plain `DockerContainer` with a Kafka image work too. Other images still need Docker.
The clusters and their ports are in a host process (`host_process.py`), so a test cannot block them.

This is the only module that uses private names of testcontainers. tests/unit/testing/test_library_names.py lists them,
and fails if one is gone.
"""

import contextlib
import functools
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import pytest

from ..base.install_advice import install_advice
from ..deploy.image.environment import named_settings
from ..deploy.image.other_images import with_apaches_names
from ..deploy.machine.errors import DeployError
from ..deploy.machine.registry_extra import check_registry_extra
from .host_process import HostProcess
from .hosted_cluster import HostedCluster
from .lazy_cluster import LazyCluster
from .options import cluster_settings
from .relay import HOST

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
    r"(advertised|listener|controller|zookeeper|process|inter\.broker|metadata\.log|ssl|sasl|security)\..*"
    r"|listeners|log\.dirs?"
)
"""Settings for the listeners, roles and folders of a container, which a local cluster chooses itself."""
_ADVICE: Final = "run this test with Docker, or with Kit in the container's place (docs/testing/existing-suites.md)"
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
    declare_for_docker = containers.DockerContainer.__init__
    start_in_docker = containers.DockerContainer.start
    create = networks.Network.create
    remove = networks.Network.remove
    started: list[_StandIn] = []
    stack = contextlib.ExitStack()

    @functools.cache
    def host() -> HostProcess:
        return stack.enter_context(contextlib.closing(HostProcess()))

    def declare(container: Any, *arguments: Any, **options: Any) -> None:
        declare_for_docker(container, *arguments, **options)
        if _is_replaced(container):
            container._docker = _LocalClient()  # the constructor of a subclass may ask for the host

    def start(container: Any) -> Any:
        if not _is_replaced(container):
            return start_in_docker(container)
        container._configure()
        started.append(stand_in := _StandIn(container))
        container._container = container._docker = stand_in
        stand_in.launch(host, settings, started)
        return container

    def create_network(network: Any) -> Any:
        network._network = None
        with contextlib.suppress(DockerException):  # without Docker, there are only stand-ins, which need no network
            create(network)
        return network

    with stack, pytest.MonkeyPatch.context() as patch:
        patch.setattr(containers, "DockerClient", _LateDockerClient)
        patch.setattr(networks, "DockerClient", _LateDockerClient)
        patch.setattr(containers.DockerContainer, "__init__", declare)
        patch.setattr(containers.DockerContainer, "start", start)
        patch.setattr(networks.Network, "create", create_network)
        patch.setattr(networks.Network, "remove", lambda network: network._network and remove(network))
        try:
            yield
        finally:
            for stand_in in started:
                stand_in.remove()


def _is_replaced(container: Any) -> bool:
    is_broker = any(kind.__name__ in _BROKER_CLASSES for kind in type(container).__mro__)
    return is_broker or any(image.fullmatch(container.image) for image in (_BROKER_IMAGE, _REGISTRY_IMAGE))


class _LateDockerClient:
    """Connects to Docker at its first use. The real one connects as soon as a container is declared."""

    def __init__(self, **options: Any) -> None:
        self._connect = functools.cache(lambda: DockerClient(**options))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connect(), name)


class _LocalClient:
    """Has the methods of testcontainers' client that a test can use before its container has started."""

    @property
    def client(self) -> _LocalClient:
        return self

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"Klamm stands in for this container, and has no {name!r}; {_ADVICE}")

    def get_connection_mode(self) -> ConnectionMode:
        return ConnectionMode.docker_host

    def host(self) -> str:
        return HOST

    def close(self) -> None:
        pass


class _StandIn(_LocalClient):
    """Has the methods of Docker's container and of testcontainers' client that a test can use without a shell."""

    def __init__(self, container: Any) -> None:
        self.id = self.short_id = self.name = container._name or f"klamm-{id(self):x}"
        self.status = "created"
        self._container = container
        self._variables = {name: str(value) for name, value in container.env.items()}
        self._is_registry = bool(_REGISTRY_IMAGE.fullmatch(container.image))
        self._outside_ports: dict[int, int] = {}  # by the port inside the container
        self._protected_ports: dict[int, str] = {}  # each with its protocol
        self._log = b""
        self._stack = contextlib.ExitStack()

    def launch(self, host: Callable[[], HostProcess], settings: Mapping[str, str], others: list[_StandIn]) -> None:
        """Starts a cluster, or a schema registry for one of the `others`, and serves the container's plain ports.

        :raises ConnectionError: the container has no plain listener
        :raises DeployError: it is one of several nodes, or its cluster did not start
        """
        if self._is_registry:
            check_registry_extra()
            broker = _broker_at(self._variables.get("SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS", ""), others)
            self._lazy: LazyCluster = broker._lazy
            self._cluster: HostedCluster = broker._cluster
            self._cluster.add_registry()
        else:
            named = named_settings(with_apaches_names(self._variables), [])
            self._protected_ports = _protected_ports(named)
            arguments = _cluster_arguments(named, settings)
            self._lazy = self._stack.enter_context(contextlib.closing(host().create(LazyCluster, arguments)))
            self._cluster = HostedCluster(self._lazy)
        layout = self._cluster.layout
        self._broker_id = layout.brokers[0].node_id
        self._node = (layout.registries if self._is_registry else layout.brokers)[0].name
        for inside, outside in self._container.ports.items():
            if _number(inside) not in self._protected_ports:
                self._serve(_number(inside), _number(outside or 0))
        self.start()  # an earlier container may have left the registry stopped

    def _serve(self, inside: int, outside: int) -> None:
        is_registry = self._is_registry or inside in _REDPANDA_REGISTRY_PORTS
        port = self._outside_ports[inside] = self._lazy.serve("registry" if is_registry else "kafka", outside)
        self._stack.callback(self._lazy.stop_serving, port)

    def port(self, container_id: str, port: int | str) -> int:
        inside = _number(port)
        if inside in self._protected_ports:
            raise _refusal(inside, self._protected_ports[inside])
        if inside not in self._outside_ports:
            raise ConnectionError(f"the container does not expose port {port}")
        return self._outside_ports[inside]

    def logs(self, *, stdout: bool = True, stream: bool = False, **options: Any) -> bytes | Iterator[bytes]:
        log = self._log if stdout else b""
        return iter(log.splitlines(keepends=True)) if stream else log

    def _do_nothing(self, *arguments: Any, **options: Any) -> bool:
        return True

    reload = put_archive = _do_nothing  # the archive is a script that would start Kafka

    def start(self, **options: Any) -> None:
        if self.status == "running":
            return
        if not self._cluster.is_running(self._node):
            self._cluster.start_node(self._node)
        self._log += _READY_LINES.format(id=self._broker_id).encode()  # Docker keeps the lines of earlier starts
        self.status = "running"

    def stop(self, **options: Any) -> None:
        self._cluster.stop_node(self._node)
        self.status = "exited"

    def kill(self) -> None:
        self._cluster.kill(self._node)
        self.status = "exited"

    def restart(self, **options: Any) -> None:
        self.stop()
        self.start()

    def pause(self) -> None:
        self._cluster.pause(self._node)
        self.status = "paused"

    def unpause(self) -> None:
        self._cluster.resume(self._node)
        self.status = "running"

    def remove(self, **options: Any) -> None:
        self._stack.close()
        self.status = "removing"


def _protected_ports(named: Mapping[str, str]) -> dict[int, str]:
    """Returns the protocol of each port that needs TLS or a login, given the settings in a container's variables.

    :raises ConnectionError: all listeners for clients do
    """
    protocol_map = dict(re.findall(r"([\w-]+):(\w+)", named.get("listener.security.protocol.map", "").upper()))
    of_controllers = re.findall(r"[\w-]+", named.get("controller.listener.names", "").upper())
    listeners = (named.get("listeners") or named.get("advertised.listeners", "")).upper()
    protocols = {
        int(port): protocol_map.get(name, name)
        for name, port in re.findall(r"([\w-]+)://[^,]*:(\d+)", listeners)
        if name not in of_controllers
    }
    protected = {port: protocol for port, protocol in protocols.items() if protocol.startswith(("SSL", "SASL"))}
    if protected and protected == protocols:
        raise _refusal(*protected.popitem())
    return protected


def _refusal(port: int, protocol: str) -> ConnectionError:
    return ConnectionError(
        f"Klamm stands in for this container without TLS and logins, so it does not serve port {port}, "
        f"which uses {protocol}; {_ADVICE}"
    )


def _cluster_arguments(named: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, object]:
    """Returns the arguments of a `LocalCluster` that has the settings in a container's variables.

    :raises DeployError: the container is one of several nodes
    """
    if "," in named.get("controller.quorum.voters", ""):
        raise DeployError(f"Klamm cannot stand in for a container that is one of several nodes; {_ADVICE}")
    own = {name: value for name, value in named.items() if not _OF_DEPLOYMENT.fullmatch(name)}
    node_id = max(0, int(own.pop("node.id", own.pop("broker.id", "1"))))
    # As in Kafka, a name that the broker does not know is only a warning.
    chosen = {**cluster_settings(), "config.strict.enable": "false", **own, **settings}
    return {"brokers": 1, "controllers": 1, "settings": chosen, "first_broker_id": node_id}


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
