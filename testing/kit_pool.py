"""The kits of one pytest session: starts them when they are needed, resets them after a test, replaces broken ones.

It imports nothing heavy until a cluster is needed.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from typing import TYPE_CHECKING, Final

from ..deploy.machine.registry_extra import check_registry_extra, has_registry_extra
from .environment import LOGIN_VARIABLE, REGISTRY_PLACEHOLDER, Addresses, variables_for
from .options import ClusterOptions, TopicOptions

if TYPE_CHECKING:
    from .kit import Kit
    from .relay import Relay

_OTHERS_MAX: Final = 2
"""How many clusters with the options of a mark keep running, beside the default one."""
_OUTLIVING: Final[list[KitPool]] = []


class KitPool:
    """The kits of a session. Tests call it from one thread, and relays from other threads."""

    def __init__(self, options: ClusterOptions, topics: Sequence[TopicOptions], variables: Mapping[str, str]) -> None:
        self.options = options
        """The options for tests without a mark."""
        self.variables = variables
        self.is_elsewhere = False
        """True if the default cluster belongs to another process, which serves it at fixed ports."""
        self._topics = topics
        self._kits: list[tuple[ClusterOptions, Kit]] = []  # ordered by last use
        self._relays: list[Relay] = []
        self._addresses: Addresses | None = None
        self._is_dirty = False  # True if something may have used the default cluster since its last reset
        self._start_error: Exception | None = None
        self._is_closed = False
        self._connections = count()
        self._lock = threading.RLock()

    def promise_addresses(self, kafka_port: int = 0, registry_port: int = 0) -> dict[str, str]:
        """Gives the default cluster its addresses without starting it. Returns the variables that have them.

        A port of 0 means any free one.

        :raises DeployError: a port is in use, or the schema registry is asked for and is not installed
        """
        from .relay import Relay

        if registry_port or any(REGISTRY_PLACEHOLDER in template for template in self.variables.values()):
            check_registry_extra()
        self._relays = [Relay(lambda: self._ports(of_kafka=True), kafka_port)]
        self._relays.append(Relay(lambda: self._ports(of_kafka=False)))
        self._addresses = Addresses(*(relay.address for relay in self._relays))
        if has_registry_extra():
            self._relays.append(Relay(self._registry_ports, registry_port))
            self._addresses = self._addresses._replace(registry=f"http://{self._relays[-1].address}")
        return {**variables_for(self._addresses, self.variables), LOGIN_VARIABLE: ""}

    def close(self) -> None:
        """Removes the clusters.

        A cluster whose address was promised is left to its reaper, and ends with this process. Clients that were
        created at import live that long, and would otherwise fill the terminal with errors.
        """
        while _OUTLIVING:  # of an earlier session in this process
            _OUTLIVING.pop().close_all_but(None)
        # The threads of its relays keep it from the garbage collector while Python ends.
        outliving = self._running(self.options) if self._relays else None
        if outliving is not None:
            _OUTLIVING.append(self)
        self.close_all_but(outliving)

    def close_all_but(self, spared: Kit | None) -> None:
        """Removes the clusters except that of `spared`. The relays stay open if one is spared."""
        with self._lock, contextlib.ExitStack() as stack:
            self._is_closed = True
            for _, kit in self._kits:
                if kit is not spared:
                    stack.callback(self._remove, kit)
            if spared is None:
                for relay in self._relays:
                    stack.callback(relay.close)

    @contextlib.contextmanager
    def acquire(self, options: ClusterOptions) -> Iterator[Kit]:
        """Returns a clean kit for one test."""
        if options.isolated:
            kit = self._start(options)
            try:
                yield kit
            finally:
                kit.core.close()
            return
        kit = self._clean(options)
        try:
            yield kit
        finally:
            self._reset(kit)

    def default(self) -> Kit:
        """Returns the kit for tests without a mark, in a clean state."""
        return self._clean(self.options)

    def note_other_use(self) -> None:
        """Records that something which does not clean up may use the default cluster, such as a test without the
        fixture.
        """
        self._is_dirty = True

    def adopt_topics(self) -> None:
        """Makes the topics that a program has created at import exist, empty, in every test. Keeps its schemas too."""
        if (kit := self._running(self.options)) is not None:
            kit.core.declare_topics()
            kit.core.schemas().keep()

    def keep(self) -> Callable[[], None]:
        """Keeps what the default cluster has now across tests, until the returned function is called."""
        release = self._shared(self.options).core.keep()

        def end() -> None:
            release()
            self.note_other_use()

        return end

    def _clean(self, options: ClusterOptions) -> Kit:
        if options == self.options:
            is_dirty, self._is_dirty = self._is_dirty, False
            if is_dirty and (kit := self._running(options)) is not None:
                self._reset(kit)
        return self._shared(options)

    def _running(self, options: ClusterOptions) -> Kit | None:
        with self._lock:
            return next((kit for kit_options, kit in self._kits if kit_options == options), None)

    def _shared(self, options: ClusterOptions) -> Kit:
        with self._lock:
            kit = self._running(options) or self._start(options)
            self._kits = [*(entry for entry in self._kits if entry[1] is not kit), (options, kit)]
            for _, unused in [entry for entry in self._kits if entry[0] != self.options][:-_OTHERS_MAX]:
                self._remove(unused)
            return kit

    def _start(self, options: ClusterOptions) -> Kit:
        from .kit import Kit

        if self.is_elsewhere and options == self.options:
            raise ValueError(
                "with a fixed port, all workers of pytest-xdist share one cluster, which this fixture would empty; "
                "run these tests without -n, or without the fixed port"
            )
        kit = Kit(
            brokers=options.brokers,
            controllers=options.controllers,
            settings=options.settings,
            secure=options.secure,
            bucket=options.bucket,
            spare=options.isolated,
        )
        kit.core.variables = self.variables
        kit.core.addresses = self._addresses if options == self.options else None
        with contextlib.ExitStack() as on_error:
            on_error.callback(kit.core.close)
            kit.cluster.start()
            for topic in self._topics:
                replicas = topic.replicas and min(topic.replicas, options.brokers)
                kit.topic(topic.name, topic.partitions, replicas=replicas, settings=topic.settings)
            if self._topics:
                kit.core.declare_topics()
            on_error.pop_all()
        return kit

    def _reset(self, kit: Kit) -> None:
        from ..deploy.machine.errors import DeployError
        from ..proto.errors import KafkaError

        try:
            kit.core.reset()
        except (DeployError, KafkaError, OSError) as error:
            self._remove(kit)
            warnings.warn(f"the cluster could not be healed, so the next test gets a new one: {error}", stacklevel=1)

    def _remove(self, kit: Kit) -> None:
        with self._lock:
            self._kits = [entry for entry in self._kits if entry[1] is not kit]
        kit.core.close()

    def _for_relay(self) -> Kit | None:
        """Returns the kit of the default cluster, unless it cannot be started."""
        with self._lock:
            if (self._is_closed or self._start_error is not None) and self._running(self.options) is None:
                return None
            try:
                return self._shared(self.options)
            except Exception as error:  # noqa: BLE001  # a client would only say that no broker answers
                self._start_error = error
                print(f"klamm: the cluster for tests did not start: {error}", file=sys.stderr)
                return None

    def _registry_ports(self) -> list[int]:
        kit = self._for_relay()
        return [] if kit is None else kit.core.client.registry.ports()

    def _ports(self, *, of_kafka: bool) -> list[int]:
        """Returns the ports of the default cluster's running brokers, starting with a different one each time."""
        if (kit := self._for_relay()) is None:
            return []
        cluster = kit.cluster
        running = filter(cluster.is_running, cluster.layout.brokers)
        ports = [port for spec in running if (port := spec.kafka_port if of_kafka else spec.port)]
        first = next(self._connections) % max(1, len(ports))
        return ports[first:] + ports[:first]
