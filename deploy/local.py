"""LocalCluster: a cluster of real processes on this machine, for tests, demos and experiments.

    with LocalCluster(brokers=3, controllers=3) as cluster:
        producer = Producer(bootstrap_servers=cluster.bootstrap_servers)
        ...
        cluster.kill(cluster.leader_of("orders", 0))

No process and no folder outlives this program. The nodes end with the `with` block, and if this process is killed, a
small reaper process ends them (`reaper.py`). For the cluster of `klamm up`, which keeps running, see
`standing_cluster.py`.

A test can afford a cluster of its own, because the next one starts while it runs (`spare_cluster.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

from .machine.cluster_processes import ClusterProcesses
from .machine.cluster_users import ClusterUsers
from .machine.errors import ClusterStateError, check_operating_system
from .machine.layout import BROKER, ClusterLayout, NodeSpec, check_broker_config, check_new_folder
from .machine.node_process import LOG_DIR_LOST, Command, ProcessState, node_command
from .machine.node_warnings import log_sizes, warnings_since
from .machine.polling import monotonic
from .machine.readiness import apply_cluster_settings, await_cluster, await_unfenced
from .machine.registry_extra import check_registry_extra
from .machine.restoring import replace_all_disks
from .machine.security_files import ADMIN, APP
from .machine.settings import sort_settings, with_bucket
from .machine.waiting import WAIT_SECONDS_MAX, Check, Condition, eventually, wait_until
from .owned_cluster import ClusterArguments, OwnedCluster
from .spare_cluster import SPARE, can_be_spare

if TYPE_CHECKING:  # the first cluster of a program waits for whatever is imported here
    from datetime import datetime

    from ..client.operations.status.cluster_status import ClusterStatus, NodeStatus
    from ..proto.broker_pb2 import PartitionDescription
    from .control.server import ControlServer
    from .machine.cluster_observer import ClusterObserver

START_SECONDS_MAX: Final = 60.0
STOP_SECONDS_MAX: Final = 30.0

T = TypeVar("T")


class LocalCluster:
    """A cluster with brokers 1 to n and controllers 1 to m. Each is a separate process on free ports.

    Methods accept 2 or "broker-2" for a broker, "controller-1" for a controller, and "registry-1" for an instance of
    the schema registry.

    Example:

        from klamm.client import Producer
        from klamm.testing import LocalCluster

        with LocalCluster(brokers=3, controllers=1) as cluster:
            with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
                producer.send("orders", b"tea", partition=0).get()
                cluster.kill(cluster.leader_of("orders"))
                producer.send("orders", b"milk", partition=0).get()
    """

    before_disruption: tuple[Callable[[], object], ...] = ()
    """The test kit's last chance to ask the brokers about their clients, before one is killed, stopped or paused."""

    def __init__(
        self,
        brokers: int = 3,
        controllers: int = 3,
        *,
        data_folder: str | Path | None = None,
        settings: Mapping[str, object] | None = None,
        broker_config: Mapping[str, object] | None = None,
        controller_config: Mapping[str, object] | None = None,
        first_broker_id: int = 1,
        racks: Sequence[str] = (),
        combined: bool = False,
        over_tcp: bool = False,
        secure: bool = False,
        testing: bool = False,
        registry: bool | int = False,
        bucket: bool | str = False,
        spare: bool = True,
        host: str = "127.0.0.1",
        command: Command = node_command,
    ) -> None:
        """Configures the cluster.

        `data_folder` is kept when the cluster ends. Without it, a temporary folder is created and removed.

        `settings` are any of docs/reference/configuration.md; each goes to the nodes that need it. In `broker_config`
        and `controller_config`, one that both roles have goes to that role only. The ids of the brokers count up
        from `first_broker_id`.

        The brokers are assigned to the `racks` in turn. With `combined`, a broker and a controller with the same number
        are one process, as in Kafka's combined mode. This needs less memory and starts faster, but killing one also
        kills the other.

        Nodes talk to each other through sockets that only their user can reach. With `over_tcp` they do so at their
        ports, as nodes on several machines do: anybody on this machine can then pose as a node.

        With `secure`, clients need TLS and a login, and may do only what they are allowed to. See `client_settings`.

        With `testing`, the brokers record the requests of clients and take faults. See `control`.

        With `registry`, it has a schema registry at `registry_url`. A number says how many instances. This needs
        `pip install 'klamm[registry]'`.

        With `bucket`, it copies its topics to object storage and can have tiered topics. Give a URL, or True for a
        folder beside those of the nodes. See `bucket_url`.

        With `spare=False`, no further cluster is started ahead for a next test. Use it if this one is the only one. A
        cluster takes over the spare only if it has the same arguments and environment, and if nobody has asked for its
        addresses before its start. A cluster with `data_folder`, `secure`, or a setting with a path or URL never does.
        """
        check_operating_system()
        if brokers < 0 or controllers < 1:
            raise ValueError(
                f"a cluster needs at least one controller, and cannot have {controllers} controllers and {brokers} "
                "brokers"
            )
        if secure and over_tcp:
            raise ValueError("a secure cluster cannot have over_tcp=True, because its nodes have no certificates")
        _check_registry(registry, brokers)
        self._settings = with_bucket(sort_settings(settings, broker_config, controller_config), bucket)
        self._lacks_settings = bool(self._settings.cluster)
        check_broker_config(self._settings.brokers)
        if data_folder is not None:
            check_new_folder(Path(data_folder))
        self._arguments = ClusterArguments(
            brokers=brokers,
            controllers=controllers,
            data_folder=None if data_folder is None else Path(data_folder),
            settings=self._settings,
            racks=tuple(racks),
            combined=combined,
            over_tcp=over_tcp,
            secure=secure,
            testing=testing,
            registries=int(registry),
            host=host,
            command=command,
            first_broker_id=first_broker_id,
        )
        # This stays None until the start, so that a spare can be used, unless somebody asks for an address first.
        self._own = None if spare and can_be_spare(self._arguments) else OwnedCluster(self._arguments)
        self._has_successor = False  # a spare has started for the next test
        self._observer: ClusterObserver | None = None
        self._known_users: ClusterUsers | None = None
        self._closed = False
        self._log_sizes: dict[Path, int] = {}

    def __repr__(self) -> str:
        size = f"brokers={len(self._layout.brokers)}, controllers={len(self._layout.controllers)}"
        return f"<LocalCluster {size}, Kafka at {self.kafka_bootstrap_servers}, gRPC at {self.bootstrap_servers}>"

    def __enter__(self) -> Self:
        if self._own is not None:
            self._log_sizes = log_sizes(self._layout.members)
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # Read here, because the logs of a temporary cluster are removed below. Tracebacks and pytest show the note.
        if error is not None and (lines := warnings_since(self._layout.members, self._log_sizes)):
            error.add_note("\n  ".join(("The nodes of the cluster have warned:", *lines)))
        try:
            if self._arguments.data_folder is not None:
                self.stop()
        finally:
            self.close()

    # --- the cluster ---------------------------------------------------------------------------------------------

    @property
    def layout(self) -> ClusterLayout:
        """The names, addresses and folders of all nodes."""
        return self._layout

    @property
    def data_folder(self) -> Path:
        """The folder with the folders of all nodes."""
        return self._layout.folder

    @property
    def bootstrap_servers(self) -> str:
        """The gRPC addresses of all brokers, as a comma-separated list for Klamm's Producer, Consumer and Admin."""
        return self._layout.bootstrap_servers

    @property
    def kafka_bootstrap_servers(self) -> str:
        """The Kafka addresses of all brokers, as a comma-separated list for any Kafka client."""
        return self._layout.kafka_bootstrap_servers

    @property
    def registry_url(self) -> str:
        """The URL of the schema registry; of its first instance if there are several.

        :raises ClusterStateError: the cluster has none
        """
        if not self.registry_urls:
            raise ClusterStateError("this cluster has no schema registry; create it with registry=True")
        return self.registry_urls[0]

    @property
    def registry_urls(self) -> tuple[str, ...]:
        """The URLs of all instances of the schema registry."""
        return self._layout.registry_urls

    @property
    def bucket_url(self) -> str | None:
        """The URL of the cluster's bucket, or None if it has none."""
        return self._layout.bucket_url

    @property
    def metrics_urls(self) -> tuple[str, ...]:
        """Where Prometheus can read the metrics of each process, such as "http://127.0.0.1:9404/metrics"."""
        return self._layout.metrics_urls

    @property
    def controller_addresses(self) -> tuple[str, ...]:
        """The addresses of all controllers."""
        return self._layout.controller_addresses

    @property
    def cluster_settings(self) -> Mapping[str, str]:
        """The given settings that are applied to the running cluster instead of being written to the nodes' files."""
        return self._settings.cluster

    @property
    def is_closed(self) -> bool:
        """True after `close`, and after a start that failed."""
        return self._closed

    @property
    def control(self) -> ControlServer:
        """Aims faults at requests, and keeps the requests that the brokers have seen.

        :raises ClusterStateError: the cluster was not created with `testing=True`
        """
        if self._owned.control is None:
            raise ClusterStateError("faults, requests and moved time need a cluster that has testing=True")
        return self._owned.control

    @property
    def observer(self) -> ClusterObserver:
        """Asks the nodes about their state, over gRPC."""
        if self._observer is None:
            # Imported here, because it imports grpc, which many tests never need.
            from .machine.cluster_observer import ClusterObserver

            self._observer = ClusterObserver(self._layout, self.is_running)
        return self._observer

    def start(self, *, wait: bool = True, timeout_s: float = START_SECONDS_MAX) -> Self:
        """Starts all nodes that are down, and waits until the quorum has a leader and all brokers are unfenced.

        With `wait=False` it returns as soon as all nodes are ready.

        :raises NodeStartError: a node did not get ready; all nodes were stopped
        :raises WaitTimeoutError: the quorum or a broker was not ready in time
        """
        if self._closed:
            raise ClusterStateError("this cluster was closed; create a new one")
        takes_part_in_spares = self._own is None
        spare = SPARE.take(self._arguments, timeout_s) if takes_part_in_spares else None
        wait = wait or self._lacks_settings
        try:
            if spare is not None:
                self._own = spare
                brokers_await_all = bool(spare.layout.brokers)
            else:
                brokers_await_all = self._owned.order(await_all_brokers=wait)
                if takes_part_in_spares:
                    SPARE.prepare(self._arguments)
                self._owned.await_ready(timeout_s)
            if wait and not brokers_await_all:
                await_cluster(self._layout, self.observer, deadline=monotonic() + timeout_s)
            if self._lacks_settings:
                apply_cluster_settings(self._settings.cluster, self.client_settings("klamm", ADMIN), self.observer)
                self._lacks_settings = False
            if takes_part_in_spares:
                self._has_successor = SPARE.note_start(self._arguments)
        except BaseException:
            self.close()
            raise
        finally:
            SPARE.drop_prepared()
        return self

    def add_registry(self, *, timeout_s: float = START_SECONDS_MAX) -> str:
        """Starts a schema registry in a running cluster, unless it has one. Returns its URL.

        :raises DeployError: it is not installed, or did not get ready
        """
        if self._closed:
            raise ClusterStateError("this cluster was closed; create a new one")
        if not self._layout.registries:
            _check_registry(True, len(self._layout.brokers))
            self._lay_out_registry()
            self._users.layout = self._layout
            if self.state_of(spec := self._layout.registries[0]) is ProcessState.DOWN:
                self.start_node(spec.name, timeout_s=timeout_s)
        return self.registry_url

    def _lay_out_registry(self) -> None:
        self._owned.add_registry()

    def stop(self, *, timeout_s: float = STOP_SECONDS_MAX) -> None:
        """Shuts down the brokers one by one, and then the controllers. The data is kept, and `start` starts the cluster
        again.

        :raises ClusterStateError: a node did not stop in time and was killed
        """
        self._announce_disruption()
        self._forget_connections()
        killed = self._processes.stop_all(timeout_s=timeout_s)
        if killed:
            raise ClusterStateError(f"killed, because they did not stop within {timeout_s:g} s: {', '.join(killed)}")

    def close(self) -> None:
        """Kills all nodes, releases the ports, and removes the folder if it is temporary. A second call does nothing.

        :raises ClusterStateError: something could not be removed
        """
        if self._closed:
            return
        self._closed = True
        self._forget_connections()
        if self._has_successor:
            SPARE.close_behind(self._owned)
        else:
            self._owned.close()

    def restore_from_bucket(self, *, at: datetime | None = None, timeout_s: float = START_SECONDS_MAX) -> str:
        """Kills all nodes, deletes their data, runs `klamm restore`, and starts them again. Returns what that printed.

        What was written after the last round is lost, unless you call `stop` first. `at` chooses an earlier round. The
        cluster keeps its addresses, and gets a new id.

        :raises ClusterStateError: it has no bucket, or the restore has failed
        """
        if self.bucket_url is None or not self._layout.brokers:
            raise ClusterStateError("this cluster has no bucket; create it with bucket=True")
        self._forget_connections()
        self._processes.kill_all()
        options = [] if at is None else [f"--at={at.isoformat()}"]
        printed = replace_all_disks(self._layout, self._processes, self.bucket_url, options)
        self.start(timeout_s=timeout_s)
        return printed

    # --- one node ------------------------------------------------------------------------------------------------

    def kill(self, node: int | str) -> None:
        """Kills a node with SIGKILL and waits until its process has ended."""
        spec = self._layout.node(node)
        self._announce_disruption()
        self._processes.kill(spec)
        self._forget(spec)

    def pause(self, node: int | str) -> None:
        """Pauses a node with SIGSTOP. It keeps its connections but does nothing."""
        self._announce_disruption()
        self._processes.pause(self._layout.node(node))

    def resume(self, node: int | str) -> None:
        """Resumes a paused node with SIGCONT."""
        self._processes.resume(self._layout.node(node))

    def cut_off(self, node: int | str) -> None:
        """Separates a node from all others, as if the network between them were broken. It runs, and clients reach it.

        :raises NodeStateError: it is not running or does not respond, or the nodes use TCP
        """
        self._processes.cut_off(self._layout.node(node))

    def reconnect(self, node: int | str) -> None:
        """Ends `cut_off`."""
        self._processes.reconnect(self._layout.node(node))

    def stop_node(self, node: int | str, *, timeout_s: float = STOP_SECONDS_MAX) -> None:
        """Shuts down one node cleanly.

        :raises ClusterStateError: it did not stop in time and was killed
        """
        spec = self._layout.node(node)
        self._announce_disruption()
        self._forget(spec)
        if not self._processes.stop(spec, timeout_s=timeout_s):
            raise ClusterStateError(f"killed {spec.process}, because it did not stop within {timeout_s:g} s")

    def start_node(
        self, node: int | str, *, wait: bool = True, log_dir_lost: bool = False, timeout_s: float = START_SECONDS_MAX
    ) -> None:
        """Starts a node that is down and waits until it is ready, and for a broker until it is unfenced.

        With `log_dir_lost`, a broker can start with an empty folder even if its old one had the last copy of a
        partition.

        :raises NodeStartError: it did not get ready
        """
        spec = self._layout.node(node)
        self._forget(spec)
        self._owned.start_control()
        self._processes.await_ready(
            self._processes.spawn([spec], [LOG_DIR_LOST] if log_dir_lost else ()), timeout_s=timeout_s
        )
        if wait and spec.role == BROKER:
            await_unfenced(spec, self.observer, deadline=monotonic() + timeout_s)

    def restart(self, node: int | str, *, timeout_s: float = START_SECONDS_MAX) -> None:
        """Shuts down a node if it is running, and starts it again."""
        if self._processes.state(self._layout.node(node)) is not ProcessState.DOWN:
            self.stop_node(node, timeout_s=timeout_s)
        self.start_node(node, timeout_s=timeout_s)

    def is_running(self, node: int | str | NodeSpec) -> bool:
        """Returns True if the process of the node is running, and neither paused nor cut off."""
        return self.state_of(node) is ProcessState.RUNNING

    def state_of(self, node: int | str | NodeSpec) -> ProcessState:
        """Returns whether a node is running, paused, cut off or down."""
        return self._processes.state(node if isinstance(node, NodeSpec) else self._layout.node(node))

    def pid_of(self, node: int | str) -> int | None:
        """Returns the pid of a node, or None if it is down."""
        return self._processes.pid(self._layout.node(node))

    # --- what it says --------------------------------------------------------------------------------------------

    def nodes(self) -> tuple[NodeStatus, ...]:
        """Returns the name, role, pid, address, data folder and process state of each node."""
        from .machine.local_status import node_statuses

        return node_statuses(self._layout, self._processes)

    def describe(self) -> ClusterStatus:
        """Returns the state of nodes, quorum and brokers, and topics with problems, as far as the nodes respond."""
        from .machine.local_status import local_status

        return local_status(self._layout, self._processes, self.observer)

    def partition(self, topic: str, partition: int = 0) -> PartitionDescription | None:
        """Returns leader, epochs, replicas and in-sync replicas of a partition, or None if it is not known yet."""
        description = self.observer.topic(topic)
        matching = [p for p in description.partitions if p.partition == partition] if description else []
        return matching[0] if matching else None

    def leader_of(self, topic: str, partition: int = 0) -> int | None:
        """Returns the broker that leads the partition, or None."""
        description = self.partition(topic, partition)
        return None if description is None or description.leader_id < 0 else description.leader_id

    def active_controller(self) -> str | None:
        """Returns the name of the active controller, or None."""
        return self.observer.active_controller()

    def wait_until(self, condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Calls `condition` until its result is true, and returns the result. The condition may be async.

        Any exception ends the wait, even a failed assertion. To wait for assertions, use `eventually`.

        :raises WaitTimeoutError: this took too long; the message has the last result
        """
        return wait_until(condition, timeout_s=timeout_s, what=what)

    def eventually(self, check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Calls `check` until none of its assertions fails, and returns its result. The check may be async.

        :raises WaitTimeoutError: this took too long; the message has the last failed assertion
        :raises TypeError: the check returned a false value other than None, so it is a condition for `wait_until`
        """
        return eventually(check, timeout_s=timeout_s, what=what)

    # --- who may do what -----------------------------------------------------------------------------------------

    def client_settings(self, client: str, user: str = APP, mechanism: str = "SCRAM-SHA-512") -> dict[str, Any]:
        """Returns what a client needs to connect, with the names of its library: "kafka-python", "aiokafka",
        "confluent-kafka", "java" or "klamm". "schema-registry" is for the SchemaRegistryClient of confluent-kafka.

        A secure cluster has the users "app", which may do nothing until `allow` is called, and "admin", which may do
        everything. A plain one asks for no user, so that the same test can run against both.

        :raises ValueError: there is no such client, user or mechanism
        """
        return self._users.settings(client, user, mechanism)

    def add_user(self, user: str, password: str | None = None) -> str:
        """Adds a user without any permission to a secure cluster, or changes its password. Returns the password, which
        is random unless you give one.
        """
        return self._users.add(user, password)

    def remove_user(self, user: str) -> None:
        """Undoes `add_user`: removes the user's password, or gives "app" and "admin" their first one again."""
        self._users.remove(user)

    def allow(
        self,
        user: str,
        *operations: str,
        topic: str | None = None,
        group: str | None = None,
        transactional_id: str | None = None,
    ) -> None:
        """Lets a user of a secure cluster do something, such as "read" or "write", from now on.

        "orders-*" stands for all names that begin like this. Without a resource, it is about the cluster itself.

        :raises ValueError: there is no such user, or no such operation for this resource
        """
        self._users.allow(user, operations, topic, group, transactional_id)

    # --- its parts -----------------------------------------------------------------------------------------------

    @property
    def _owned(self) -> OwnedCluster:
        if self._own is None:
            self._own = OwnedCluster(self._arguments)
        return self._own

    @property
    def _layout(self) -> ClusterLayout:
        return self._owned.layout

    @property
    def _processes(self) -> ClusterProcesses:
        return self._owned.processes

    @property
    def _users(self) -> ClusterUsers:
        if self._known_users is None:
            self._known_users = ClusterUsers(self._layout, lambda: self.observer)
        return self._known_users

    def _announce_disruption(self) -> None:
        for call in self.before_disruption:
            call()

    def _forget(self, spec: NodeSpec) -> None:
        if self._observer is not None:
            for node in self._layout.in_process_of(spec):
                self._observer.forget(node.name)

    def _forget_connections(self) -> None:
        self._users.close()
        if self._observer is not None:
            self._observer.close()


def _check_registry(registry: bool | int, brokers: int) -> None:
    if not isinstance(registry, int) or registry < 0:
        raise ValueError(f"registry must be True, False or a number of instances, not {registry!r}")
    if registry and not brokers:
        raise ValueError("a schema registry keeps its schemas in a topic, so the cluster needs a broker")
    if registry:
        check_registry_extra()
