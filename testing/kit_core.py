"""The state and the life cycle of a kit.

`Kit` wraps this object for users. The pytest plugin, the pool, the explorer and `klamm check` use it directly.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from ..client.environment import choose_for_tests
from ..deploy.local import LocalCluster
from ..faults.messages import FINISH_CREATIONS
from .cleaning import Baseline, Kept, clean, present_topics, snapshot
from .cluster_rules import first_rules
from .delivery_checks import DeliveryError
from .environment import Addresses, login_variables, variables_for
from .faults import Faults
from .healing import await_health, restore_leaders, revive_nodes
from .kit_client import KitClient
from .moved_time import MovedTime
from .programs import Programs
from .unnoticed import Watch
from .waiting import WAIT_SECONDS_MAX, wait_for
from .warning_finder import WarningFinder

if TYPE_CHECKING:
    from .schema_cleaning import SchemaCleaner


class KitCore:
    """The inner interface of one kit. It is not part of Klamm's public API."""

    def __init__(self, cluster: LocalCluster, *, owns_cluster: bool) -> None:
        self.cluster = cluster
        self.client = KitClient(cluster)
        self.waits = self.client.waits
        self.programs = Programs(self.client, self.environment)
        self.faults = Faults(self.client, self.programs)
        self.watch = Watch()
        self.warnings = WarningFinder(cluster)
        self.baseline = Baseline([Kept(rules=first_rules(cluster))])
        self.is_attached = False
        """True if the cluster belongs to `klamm up --testing`, and outlives the kit."""
        self.addresses: Addresses | None = None
        """The addresses that the plugin has promised before the cluster started."""
        self.variables: Mapping[str, str] = {}
        """The templates of `klamm_env`."""
        self.excuses: Callable[[DeliveryError], bool] | None = None
        """Lets the explorer take the errors that its fault may explain, so that the test's later checks still run."""
        self._owns_cluster = owns_cluster
        self._schema_cleaner: SchemaCleaner | None = None

    @property
    def kafka_address(self) -> str:
        """The bootstrap servers for Kafka clients."""
        return self.cluster.kafka_bootstrap_servers if self.addresses is None else self.addresses.kafka

    @property
    def grpc_address(self) -> str:
        """The bootstrap servers for the SDK."""
        return self.cluster.bootstrap_servers if self.addresses is None else self.addresses.grpc

    @property
    def registry_address(self) -> str:
        """The URL of the schema registry, which may not have started yet."""
        return self.client.registry.url if self.addresses is None else self.addresses.registry

    def environment(self) -> dict[str, str]:
        """Returns the environment variables that point a program at the cluster."""
        addresses = Addresses(self.kafka_address, self.grpc_address, self.registry_address)
        return {**variables_for(addresses, self.variables), **login_variables(self.cluster.layout)}

    def start(self) -> None:
        """Starts the cluster if it is the kit's own, and begins to watch for unnoticed failures."""
        if self._owns_cluster:
            self.cluster.start()
        choose_for_tests(self.cluster.bootstrap_servers)
        self.watch.start()

    def take_problems(self) -> list[str]:
        """Returns why the test must fail although its own assertions hold."""
        # The explorer judges a crash under its faults itself.
        unnoticed = self.watch.take_problems(with_crashes=not self.faults.are_all_optional)
        return [*unnoticed, *self.programs.problems(), *self.faults.problems()]

    def close(self) -> None:
        """Does the work of `Kit.close`, without checking for problems."""
        self.watch.stop()
        try:
            self.faults.end_interruptions()
            self.programs.end(also_kept=True)
            self.client.registry.close()
            self.client.close()
            if self.is_attached:
                self.faults.end_own()
        finally:
            if self._owns_cluster or self.is_attached:
                self.cluster.close()

    def reset(self) -> None:
        """Does the work of `Kit.reset`, without checking for problems."""
        __tracebackhide__ = True
        self.end_faults()
        if self.cluster.layout.is_testing:
            MovedTime(self.cluster).forget()
        self.programs.end()
        if self.cluster.layout.is_testing:
            self.cluster.control.call(FINISH_CREATIONS)  # or such a topic would appear in the next test
        clean(self.client, self.baseline)  # first, because a topic may be the reason why the cluster is unhealthy
        await_health(self.cluster, WAIT_SECONDS_MAX)
        restore_leaders(self.client)
        if self.cluster.layout.registries:
            self.schemas().clean()
        self.faults.forget()
        self.client.bad_records.forget()

    def end_faults(self) -> None:
        """Ends all faults and revives all nodes, so that nothing keeps a client from closing."""
        self.faults.end()
        with self.client.registry.lock:
            if revive_nodes(self.cluster):
                self.client.close()

    def schemas(self) -> SchemaCleaner:
        """Returns the object that resets the schema registry."""
        from .schema_cleaning import SchemaCleaner  # imported here, because most tests need no HTTP client

        self._schema_cleaner = self._schema_cleaner or SchemaCleaner(self.client)
        return self._schema_cleaner

    def declare_topics(self) -> None:
        """Makes `reset` empty the topics that exist now, instead of deleting them."""
        self.baseline.empty_topics = present_topics(self.client)

    def keep(self) -> Callable[[], None]:
        """Protects what the cluster has now from `reset`, until the returned function is called."""
        kept = wait_for(lambda: snapshot(self.client, self.baseline), "a description of the cluster")
        self.baseline.kept.append(kept)
        end_programs = self.programs.keep()
        end_schemas = self.schemas().keep(self.schemas().snapshot())

        def release() -> None:
            self.baseline.kept.remove(kept)
            end_schemas()
            end_programs()

        return release
