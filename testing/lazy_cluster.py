"""A test cluster whose addresses exist before it does, for programs that read their configuration at import.

It lives in the host process (`host_process.py`), and the test reaches it through `HostedCluster`. The first connection
starts the cluster, so a session in which nobody connects starts none. The addresses stay the same when a broken cluster
is replaced.

It imports nothing heavy until the cluster is needed.
"""

import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from itertools import count
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from ..deploy.machine.errors import ClusterStateError
from .relay import Relay

if TYPE_CHECKING:
    from ..client.structs import NewTopic
    from ..deploy.local import LocalCluster
    from .kit_registry import KitRegistry
    from .options import TopicOptions
    from .schema_cleaning import KeptSchemas

type Service = Literal["kafka", "grpc", "registry"]


class Beginning(NamedTuple):
    """What each test finds in the cluster."""

    empty_topics: dict[str, NewTopic]
    schemas: KeptSchemas | None = None


class _Started(NamedTuple):
    cluster: LocalCluster
    registry: KitRegistry
    beginning: Beginning


class LazyCluster:
    """A `LocalCluster` behind relays. The test's calls and the relays' connections each have a thread of their own."""

    def __init__(self, arguments: Mapping[str, Any], topics: Sequence[TopicOptions] = ()) -> None:
        """Takes the arguments of `LocalCluster`, and the topics to create before the first client is served."""
        self._arguments = arguments
        self._topics = topics
        self._relays: dict[int, Relay] = {}
        self._started: _Started | None = None
        self._has_failed = False
        self._is_closed = False
        self._connections = count()
        self._lock = threading.RLock()

    def serve(self, service: Service, port: int = 0) -> int:
        """Opens a relay to a service of the cluster, and returns its port. A `port` of 0 means any free one.

        :raises DeployError: the port is in use, or needs root permissions
        """
        relay = Relay(partial(self._ports, service), port)
        self._relays[relay.port] = relay
        return relay.port

    def stop_serving(self, port: int) -> None:
        """Closes the relay at this port, if there is one."""
        if (relay := self._relays.pop(port, None)) is not None:
            relay.close()

    def start(self) -> None:
        """Starts the cluster, unless that has happened.

        :raises DeployError: it did not start
        :raises ValueError: an argument or a topic is not valid
        :raises KafkaError: a setting is not valid
        """
        self._running()

    def is_started(self) -> bool:
        """Returns True if there is a cluster. If one is starting, it waits for that."""
        with self._lock:
            return self._started is not None

    def beginning(self) -> Beginning:
        """Returns what `adopt` has found, or else the topics with which the cluster began."""
        return self._running().beginning

    def adopt(self) -> None:
        """Makes the present topics and schemas the beginning of each test.

        This happens here, so that a suite which never asks for a kit gets none of its threads and imports.
        """
        started = self._running()
        with started.registry.lock:  # a connection may be starting the registry
            beginning = _present(started.cluster)
        self._started = started._replace(beginning=beginning)

    def discard(self) -> None:
        """Removes the cluster. The next connection starts another one."""
        with self._lock:
            started, self._started = self._started, None
            if started is not None:
                started.cluster.close()

    def close(self) -> None:
        """Closes the relays and removes the cluster."""
        self._is_closed = True
        for port in list(self._relays):
            self.stop_serving(port)
        self.discard()

    # --- the cluster itself, which each of these starts if needed ------------------------------------------------

    def read(self, attribute: str) -> Any:
        """Returns an attribute of the cluster, such as "layout"."""
        cluster, registry, _ = self._running()
        with registry.lock:  # a registry that a connection is starting would look like one that the test has killed
            return getattr(cluster, attribute)

    def call(self, method: str, /, *arguments: Any, **options: Any) -> Any:
        """Calls a method of the cluster, such as "describe", or of one of its parts, such as "control.requests"."""
        return attrgetter(method)(self._running().cluster)(*arguments, **options)

    def change(self, method: str, /, *arguments: Any, **options: Any) -> Any:
        """Calls a method that starts or stops nodes, but not while a connection is starting the registry."""
        with self._running().registry.lock:
            return self.call(method, *arguments, **options)

    def start_nodes(self, *, wait: bool, timeout_s: float) -> None:
        """Calls `LocalCluster.start`, whose result cannot leave this process."""
        self.change("start", wait=wait, timeout_s=timeout_s)

    def _running(self) -> _Started:
        with self._lock:
            if self._is_closed:
                raise ClusterStateError("this cluster was closed; create a new one")
            if self._started is None:
                self._started = self._start()
            return self._started

    def _start(self) -> _Started:
        from ..deploy.local import LocalCluster
        from .kit_registry import KitRegistry

        cluster = LocalCluster(**self._arguments, testing=True, spare=False).start()
        with ExitStack() as on_error:
            on_error.callback(cluster.close)
            topics = _create_topics(cluster, self._topics) if self._topics else {}
            on_error.pop_all()
        return _Started(cluster, KitRegistry(cluster), Beginning(topics))

    def _for_relay(self) -> _Started | None:
        """Returns the cluster, unless it cannot be started. Connections do not repeat a start that has failed."""
        with self._lock:
            if self._has_failed or self._is_closed:
                return self._started
            try:
                return self._running()
            except Exception as error:  # noqa: BLE001  # a client would only say that no broker answers
                self._has_failed = True
                print(f"klamm: the cluster for tests did not start: {error}", file=sys.stderr)
                return None

    def _ports(self, service: Service) -> list[int]:
        """Returns the ports for a connection: those of the running brokers, beginning with another one each time."""
        if (started := self._for_relay()) is None:
            return []
        if service == "registry":
            return started.registry.ports()
        brokers = started.cluster.layout.brokers
        # If all are paused, the client waits for one, as it would without a relay.
        chosen = list(filter(started.cluster.is_running, brokers)) or brokers
        ports = [port for spec in chosen if (port := spec.kafka_port if service == "kafka" else spec.port)]
        first = next(self._connections) % len(ports)
        return ports[first:] + ports[:first]


def _create_topics(cluster: LocalCluster, topics: Sequence[TopicOptions]) -> dict[str, NewTopic]:
    from .cleaning import create_first_topics
    from .kit_client import KitClient

    with closing(KitClient(cluster)) as client:
        return create_first_topics(client, topics)


def _present(cluster: LocalCluster) -> Beginning:
    from .cleaning import present_topics
    from .kit_client import KitClient

    with closing(KitClient(cluster)) as client:
        topics = present_topics(client)
        if not cluster.layout.registries:
            return Beginning(topics)
        from .schema_cleaning import SchemaCleaner  # only here, because most suites need no HTTP client

        return Beginning(topics, SchemaCleaner(client).snapshot())
