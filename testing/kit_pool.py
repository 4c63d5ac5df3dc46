"""The kits of one pytest session: starts them when they are needed, resets them after a test, replaces broken ones.

If the default cluster must have its addresses in advance, it lives in a host process (`lazy_cluster.py`). The pool
imports nothing heavy until a kit is needed.
"""

import contextlib
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from ..base.operating_system import can_run_servers
from ..deploy.machine.errors import DeployError
from ..deploy.machine.registry_extra import check_registry_extra, has_registry_extra
from .environment import LOGIN_VARIABLE, REGISTRY_PLACEHOLDER, Addresses, variables_for
from .options import ClusterOptions, TopicOptions, cluster_settings

if TYPE_CHECKING:
    from .host_process import HostProcess
    from .kit import Kit
    from .lazy_cluster import LazyCluster

_OTHERS_MAX: Final = 2
"""How many clusters with the options of a mark keep running, beside the default one."""
_OUTLIVING: Final[list[Callable[[], None]]] = []
"""The functions that remove the promised clusters of sessions that have ended."""


class KitPool:
    """The kits of a session. Only the thread of the tests may call it."""

    def __init__(self, options: ClusterOptions, topics: Sequence[TopicOptions], variables: Mapping[str, str]) -> None:
        self.options = options
        """The options for tests without a mark."""
        self.variables = variables
        self.is_elsewhere = False
        """True if the default cluster belongs to another process, which serves it at fixed ports."""
        self._topics = topics
        self._kits: list[tuple[ClusterOptions, Kit]] = []  # ordered by last use
        self._host: HostProcess | None = None
        self._promised: LazyCluster | None = None
        self._addresses: Addresses | None = None
        self._is_dirty = False  # True if something may have used the default cluster since its last reset

    def promise_addresses(self, kafka_port: int = 0, registry_port: int = 0) -> dict[str, str]:
        """Gives the default cluster its addresses without starting it. Returns the variables that have them.

        A port of 0 means any free one.

        :raises DeployError: a port is in use, or the schema registry is asked for and is not installed
        """
        from .host_process import HostProcess
        from .lazy_cluster import LazyCluster
        from .relay import HOST

        if registry_port or any(REGISTRY_PLACEHOLDER in template for template in self.variables.values()):
            check_registry_extra()
        if kafka_port or registry_port:
            _close_earlier_sessions()  # they may have the same port
        arguments = {
            "brokers": self.options.brokers,
            "controllers": self.options.controllers,
            "settings": {**cluster_settings(self.options.defaults), **self.options.settings},
            "bucket": self.options.bucket,
        }
        if can_run_servers():
            self._host = HostProcess()
            self._promised = self._host.create(LazyCluster, arguments, self._topics)
        else:  # tests that do not connect still run, and the others are told why there is no cluster
            self._promised = LazyCluster(arguments, self._topics)
        self._addresses = Addresses(
            kafka=f"{HOST}:{self._promised.serve('kafka', kafka_port)}",
            grpc=f"{HOST}:{self._promised.serve('grpc')}",
            registry=f"http://{HOST}:{self._promised.serve('registry', registry_port)}" if has_registry_extra() else "",
        )
        return {**variables_for(self._addresses, self.variables), LOGIN_VARIABLE: ""}

    def start_promised(self, *, with_registry: bool) -> None:
        """Starts the cluster behind the promised addresses. This needs no kit, and so works under gevent too."""
        assert self._promised is not None
        self._promised.start()
        if with_registry:
            self._promised.change("add_registry")

    def close(self) -> None:
        """Removes the clusters.

        A running cluster whose address was promised ends with this process instead. Clients that were created at import
        live that long, and would otherwise fill the terminal with errors.
        """
        _close_earlier_sessions()
        with contextlib.ExitStack() as stack:
            for _, kit in self._kits:
                stack.callback(kit.core.close)
            if self._is_promised_running():
                _OUTLIVING.append(self._close_promised)
            else:
                self._close_promised()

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
        if self._promised is not None and self._is_promised_running():
            self._promised.adopt()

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
            if is_dirty and self._is_running(options):
                self._reset(self._shared(options))
        return self._shared(options)

    def _kit_for(self, options: ClusterOptions) -> Kit | None:
        return next((kit for kit_options, kit in self._kits if kit_options == options), None)

    def _is_running(self, options: ClusterOptions) -> bool:
        return self._kit_for(options) is not None or (options == self.options and self._is_promised_running())

    def _is_promised_running(self) -> bool:
        try:
            return self._promised is not None and self._promised.is_started()
        except DeployError:  # something has killed the host
            return False

    def _shared(self, options: ClusterOptions) -> Kit:
        kit = self._kit_for(options) or self._start(options)
        self._kits = [*(entry for entry in self._kits if entry[1] is not kit), (options, kit)]
        for _, unused in [entry for entry in self._kits if entry[0] != self.options][:-_OTHERS_MAX]:
            self._remove(unused)
        return kit

    def _start(self, options: ClusterOptions) -> Kit:
        if self.is_elsewhere and options == self.options:
            raise ValueError(
                "with a fixed port, all workers of pytest-xdist share one cluster, which this fixture would empty; "
                "run these tests without -n, or without the fixed port"
            )
        if self._promised is not None and options == self.options:
            kit = _kit_of(self._promised)
            kit.core.addresses = self._addresses
        else:
            kit = _new_kit(options, self._topics)
        kit.core.variables = self.variables
        return kit

    def _reset(self, kit: Kit) -> None:
        from ..proto.errors import KafkaError

        try:
            kit.core.reset()
        except (DeployError, KafkaError, OSError) as error:
            self._remove(kit)
            warnings.warn(f"the cluster could not be healed, so the next test gets a new one: {error}", stacklevel=1)

    def _remove(self, kit: Kit) -> None:
        is_default = kit is self._kit_for(self.options)
        self._kits = [entry for entry in self._kits if entry[1] is not kit]
        with contextlib.ExitStack() as stack:
            if is_default and self._promised is not None:
                stack.callback(self._promised.discard)
            kit.core.close()

    def _close_promised(self) -> None:
        if self._promised is not None:
            with contextlib.suppress(DeployError):  # the host has ended, and left the cluster to its reaper
                self._promised.close()
        if self._host is not None:
            self._host.close()


def _close_earlier_sessions() -> None:
    while _OUTLIVING:
        close = _OUTLIVING.pop()
        close()


def _kit_of(promised: LazyCluster) -> Kit:
    from .hosted_cluster import HostedCluster
    from .kit import Kit

    kit = Kit(HostedCluster(promised))
    kit.core.baseline.empty_topics, schemas = promised.beginning()
    if schemas is not None:
        kit.core.schemas().keep(schemas)
    return kit


def _new_kit(options: ClusterOptions, topics: Sequence[TopicOptions]) -> Kit:
    from .cleaning import create_first_topics
    from .kit import Kit

    kit = Kit(
        brokers=options.brokers,
        controllers=options.controllers,
        settings=options.settings,
        secure=options.secure,
        bucket=options.bucket,
        spare=options.isolated,
        defaults=options.defaults,
    )
    with contextlib.ExitStack() as on_error:
        on_error.callback(kit.core.close)
        kit.cluster.start()
        kit.core.baseline.empty_topics = create_first_topics(kit.core.client, topics)
        on_error.pop_all()
    return kit
