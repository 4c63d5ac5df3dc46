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

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self, override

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

    from ..operations.status.cluster_status import ClusterStatus, NodeStatus
    from ..proto.broker_pb2 import PartitionDescription
    from .control.server import ControlServer
    from .machine.cluster_observer import ClusterObserver

START_SECONDS_MAX: Final = 60.0
STOP_SECONDS_MAX: Final = 30.0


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
        """Configures the cluster, without starting it.

        :param brokers: the number of brokers
        :param controllers: the number of controllers; at least 1
        :param data_folder: a folder for the nodes' files, which is kept when the cluster ends. Without it, a temporary
            folder is created and removed.
        :param settings: any settings of docs/reference/configuration.md, by name. Each goes to the nodes that need it.
        :param broker_config: further settings. One that both roles have goes only to the brokers.
        :param controller_config: further settings. One that both roles have goes only to the controllers.
        :param first_broker_id: the id of the first broker; the others count up from it
        :param racks: names of racks, to which the brokers are assigned in turn
        :param combined: whether a broker and a controller with the same number are one process, as in Kafka's combined
            mode. This needs less memory and starts faster, but killing one also kills the other.
        :param over_tcp: whether nodes talk to each other at their ports, as nodes on several machines do. Anybody on
            this machine can then pose as a node. By default, they use sockets that only their user can reach.
        :param secure: whether clients need TLS and a login, and may do only what they are allowed to. See
            `client_settings`.
        :param testing: whether the brokers record the requests of clients and accept faults. See `control`.
        :param registry: True for a schema registry at `registry_url`, or a number of instances. This needs the extra
            `registry`.
        :param bucket: the URL of a bucket, or True for a folder beside those of the nodes. The cluster then copies its
            topics there, and can have tiered topics. See `bucket_url`.
        :param spare: whether to start a spare cluster in the background, so that the next test need not wait for one.
            Pass False if this cluster is the only one. A cluster takes over the spare only if it has the same arguments
            and environment, and if nobody has asked for its addresses before its start. A cluster with `data_folder`,
            `secure`, or a setting with a path or URL never does.
        :param host: the address at which the nodes listen
        :param command: a function that returns the command line of a node's process, for example to run it under a
            profiler. It gets the node's description, and the keyword `new_quorum`.
        :raises ValueError: an argument is not valid, or `secure` is combined with `over_tcp`
        :raises DeployError: nodes cannot run on this operating system, the registry is not installed, or the folder or
            a setting does not suit a local cluster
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

    @override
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
    def metrics_headers(self) -> dict[str, str]:
        """The headers for a request to one of `metrics_urls`: the token if the cluster checks ACLs, otherwise none."""
        return self._layout.metrics_headers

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

        :param wait: False to return as soon as the nodes' processes are ready
        :param timeout_s: how long to wait for each step, in seconds
        :raises NodeStartError: a node did not get ready; all nodes were stopped
        :raises WaitTimeoutError: the quorum or a broker was not ready in time
        :raises ClusterStateError: the cluster was closed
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

        :param timeout_s: how long the registry may take to start, in seconds
        :raises DeployError: the registry is not installed or did not get ready, or the cluster was closed
        :raises ValueError: the cluster has no broker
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

        :param timeout_s: how long each node may take to stop, in seconds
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

        Whatever was written after the last restore point is lost, unless you call `stop` first. The cluster keeps its
        addresses, and gets a new id.

        :param at: a time that selects an earlier restore point, like `klamm restore --at`; by default, the newest is
            used
        :param timeout_s: how long to wait for each step of the start after the restore, in seconds
        :raises ClusterStateError: the cluster has no bucket, or the restore has failed
        :raises DeployError: the cluster did not start again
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
        """Kills a node with SIGKILL and waits until its process has ended.

        Example:

            from klamm.testing import LocalCluster

            with LocalCluster(brokers=2, controllers=1) as cluster:
                cluster.kill(2)
                assert not cluster.is_running(2)

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        :raises NodeStateError: the node is down
        """
        spec = self._layout.node(node)
        self._announce_disruption()
        self._processes.kill(spec)
        self._forget(spec)

    def pause(self, node: int | str) -> None:
        """Pauses a node with SIGSTOP. It keeps its connections but does nothing.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        :raises NodeStateError: the node is down, or already paused
        """
        self._announce_disruption()
        self._processes.pause(self._layout.node(node))

    def resume(self, node: int | str) -> None:
        """Resumes a paused node with SIGCONT.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        :raises NodeStateError: the node is not paused
        """
        self._processes.resume(self._layout.node(node))

    def cut_off(self, node: int | str) -> None:
        """Separates a node from all others, as if the network between them were broken. It runs, and clients reach it.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        :raises NodeStateError: the node is not running, does not respond or is a registry, or the nodes use TCP
        """
        self._processes.cut_off(self._layout.node(node))

    def reconnect(self, node: int | str) -> None:
        """Ends `cut_off`.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        :raises NodeStateError: the node is not cut off
        """
        self._processes.reconnect(self._layout.node(node))

    def stop_node(self, node: int | str, *, timeout_s: float = STOP_SECONDS_MAX) -> None:
        """Shuts down one node cleanly. Does nothing if it is down.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :param timeout_s: how long the node may take to stop, in seconds
        :raises KeyError: there is no such node
        :raises ClusterStateError: the node did not stop in time and was killed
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

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :param wait: False to return as soon as a broker's process is ready, even if it is still fenced
        :param log_dir_lost: whether a broker may start with an empty folder even if its old one had the last copy of a
            partition
        :param timeout_s: how long to wait for each step, in seconds
        :raises KeyError: there is no such node
        :raises NodeStateError: the node is not down
        :raises NodeStartError: the node did not get ready
        :raises WaitTimeoutError: the broker was not unfenced in time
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
        """Shuts down a node if it is running, and starts it again.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :param timeout_s: how long to wait for each step, in seconds
        :raises KeyError: there is no such node
        :raises DeployError: the node did not stop or start, as in `stop_node` and `start_node`
        """
        if self._processes.state(self._layout.node(node)) is not ProcessState.DOWN:
            self.stop_node(node, timeout_s=timeout_s)
        self.start_node(node, timeout_s=timeout_s)

    def is_running(self, node: int | str | NodeSpec) -> bool:
        """Returns True if the process of the node is running, and neither paused nor cut off.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        """
        return self.state_of(node) is ProcessState.RUNNING

    def state_of(self, node: int | str | NodeSpec) -> ProcessState:
        """Returns whether a node is running, paused, cut off or down.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        """
        return self._processes.state(node if isinstance(node, NodeSpec) else self._layout.node(node))

    def pid_of(self, node: int | str) -> int | None:
        """Returns the pid of a node, or None if it is down.

        :param node: the node's name, or a broker's id, as `LocalCluster` describes
        :raises KeyError: there is no such node
        """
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
        """Returns leader, epochs, replicas and in-sync replicas of a partition, or None if it is not known yet.

        :param topic: the topic's name
        :param partition: the partition's number
        """
        description = self.observer.topic(topic)
        matching = [p for p in description.partitions if p.partition == partition] if description else []
        return matching[0] if matching else None

    def leader_of(self, topic: str, partition: int = 0) -> int | None:
        """Returns the id of the broker that leads a partition, or None if it has no leader or is not known yet.

        :param topic: the topic's name
        :param partition: the partition's number
        """
        description = self.partition(topic, partition)
        return None if description is None or description.leader_id < 0 else description.leader_id

    def active_controller(self) -> str | None:
        """Returns the name of the active controller, or None."""
        return self.observer.active_controller()

    def wait_until[T](self, condition: Condition[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Calls `condition` until its result is true, and returns the result.

        Any exception ends the wait, even a failed assertion. To wait for assertions, use `eventually`.

        :param condition: a function without arguments, which may be async
        :param timeout_s: how long to wait, in seconds
        :param what: what the test is waiting for, for the message of a timeout; by default, where the function is
            defined
        :raises WaitTimeoutError: the result was never true; the message has the last one
        :raises TypeError: the condition is async, and this thread runs an event loop, which the call would block
        """
        return wait_until(condition, timeout_s=timeout_s, what=what)

    def eventually[T](self, check: Check[T], *, timeout_s: float = WAIT_SECONDS_MAX, what: str = "") -> T:
        """Calls `check` until none of its assertions fails, and returns its result.

        :param check: a function without arguments, which may be async
        :param timeout_s: how long to wait, in seconds
        :param what: what the test is waiting for, for the message of a timeout; by default, where the function is
            defined
        :raises WaitTimeoutError: the check never passed; the message has the last failed assertion
        :raises TypeError: the check returned a false value other than None, so it is a condition for `wait_until`; or
            it is async, and this thread runs an event loop
        """
        return eventually(check, timeout_s=timeout_s, what=what)

    # --- who may do what -----------------------------------------------------------------------------------------

    def client_settings(self, client: str, user: str = APP, mechanism: str = "SCRAM-SHA-512") -> dict[str, Any]:
        """Returns the settings that a client needs to connect, under the names that its library uses.

        A secure cluster has the users "app", which may do nothing until `allow` is called, and "admin", which may do
        everything. A plain one asks for no user, so that the same test can run against both.

        :param client: the library: "confluent-kafka", "kafka-python", "aiokafka", "java" or "klamm", or
            "schema-registry" for the SchemaRegistryClient of confluent-kafka
        :param user: the user to log in as; only a secure cluster uses it
        :param mechanism: "SCRAM-SHA-512", "SCRAM-SHA-256" or "PLAIN"; only a secure cluster uses it
        :raises ValueError: there is no such client, user or mechanism, or the client needs a registry and the cluster
            has none
        :raises ClusterStateError: the cluster is secure, and has not been started yet
        """
        return self._users.settings(client, user, mechanism)

    def add_user(self, user: str, password: str | None = None) -> str:
        """Adds a user without any permission to a secure cluster, or changes its password. Returns the password.

        :param user: the user's name
        :param password: the password; by default, a random one
        :raises ValueError: the name or the password is empty
        :raises ClusterStateError: the cluster is not secure
        """
        return self._users.add(user, password)

    def remove_user(self, user: str) -> None:
        """Undoes `add_user`: removes the user's password, or gives "app" and "admin" their first one again.

        :param user: the user's name
        :raises ClusterStateError: the cluster is not secure
        """
        self._users.remove(user)

    def allow(
        self,
        user: str,
        *operations: str,
        topic: str | None = None,
        group: str | None = None,
        transactional_id: str | None = None,
    ) -> None:
        """Gives a user of a secure cluster permissions, and returns when all running brokers know them.

        A name such as "orders-*" stands for all names that begin with "orders-". Without a topic, a group or a
        transactional id, the permissions are for the cluster itself.

        :param user: the user's name
        :param operations: what the user may do with each of the resources, such as "read", "write" or "all"
        :param topic: the name of a topic
        :param group: the name of a group
        :param transactional_id: a transactional id
        :raises ValueError: there is no such user, no operation was given, or a resource has no such operation
        :raises ClusterStateError: the cluster is not secure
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
