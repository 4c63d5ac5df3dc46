"""The cluster of `klamm up`. It keeps running after the command has ended, and later commands find it through its
folder.

    .klamm/cluster.json     ports, settings, the process of each node (pid and start time), and the folder's id
    .klamm/security/...     certificates and logins of a secure cluster, see security_files.py
    .klamm/lock             locked while a klamm command changes something
    .klamm/control.log      errors of the control process of a test cluster, see control_process.py
    .klamm/broker-1/...     see layout.py

The state file is replaced atomically after each change.
"""

import contextlib
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from ...base.escaping import Lines
from ...base.log_rotation import ROTATED_LOG_VARIABLE
from ...base.operating_system import can_run_servers, lock_file
from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from . import control_process
from .cluster_processes import ClusterProcesses
from .cluster_users import ClusterUsers
from .errors import ClusterStateError, NodeStateError, PortInUseError, check_operating_system
from .folder_trust import check_owner, folder_id, links_out_of
from .git_ignore import ignore_in_git
from .launcher import LAUNCHER
from .layout import (
    BROKER,
    BUCKET_FOLDER,
    COMBINED,
    CONTROLLER,
    LOG_FILE,
    REGISTRY,
    STATE_FILE,
    ClusterLayout,
    NodeSpec,
    lay_out,
    local_network,
    process_count,
)
from .node_process import LOG_DIR_LOST, Command, NodeProcess, OnProgress, ProcessIdentity, ProcessState, node_command
from .paths import path_exists
from .ports import PortReservation
from .quorum_formation import is_formed, load_or_draw_quorum_id, write_atomically
from .readiness import apply_cluster_settings, await_cluster, await_unfenced, finalize_upgrade
from .security_files import ADMIN
from .settings import SortedSettings

if TYPE_CHECKING:
    from ...operations.status.cluster_status import ClusterStatus

STATE_VERSION: Final = 3
FOLDER_VARIABLE: Final = "KLAMM_FOLDER"
LOCK_FILE: Final = "lock"
_OWN_NAMES: Final = (
    *(f"{STATE_FILE}*", control_process.LOG_FILE, "quorum-*", "security", "sockets", ".gitignore", BUCKET_FOLDER),
    *(f"{role}-[0-9]*" for role in (BROKER, CONTROLLER, COMBINED, REGISTRY)),
)
"""Patterns for the files and folders that a cluster writes to."""
FIRST_BROKER_PORT: Final = 9192
FIRST_CONTROLLER_PORT: Final = 9292
FIRST_KAFKA_PORT: Final = 9092
FIRST_HTTP_PORT: Final = 9404
REGISTRY_PORT: Final = 8081
START_SECONDS_MAX: Final = 60.0
STOP_SECONDS_MAX: Final = 45.0  # more than controlled.shutdown.timeout.ms, so that the broker's own timeout comes first


@dataclass(frozen=True, slots=True)
class ClusterPlan:
    """The size, the ports and the settings of a new cluster."""

    brokers: int = 3
    controllers: int = 3
    host: str = "127.0.0.1"
    first_broker_port: int = FIRST_BROKER_PORT
    first_controller_port: int = FIRST_CONTROLLER_PORT
    first_kafka_port: int = FIRST_KAFKA_PORT
    first_http_port: int | None = None  # None: the usual ports, or other free ones
    combined: bool = False
    secure: bool = False  # clients need TLS and a login
    testing: bool = False  # the brokers take faults from a control process
    registry_port: int | None = None  # None: no schema registry
    first_broker_id: int = 1
    settings: SortedSettings = field(default_factory=lambda: SortedSettings({}, {}, {}))
    reserved_ports: Sequence[int] = ()  # if there are any, the nodes take these in place of the ports above

    @property
    def broker_ports(self) -> range:
        """The gRPC ports of the brokers."""
        return range(self.first_broker_port, self.first_broker_port + self.brokers)

    @property
    def controller_ports(self) -> range:
        """The ports of the controllers."""
        return range(self.first_controller_port, self.first_controller_port + self.controllers)

    @property
    def kafka_ports(self) -> range:
        """The ports of the brokers for Kafka clients."""
        return range(self.first_kafka_port, self.first_kafka_port + self.brokers)

    @property
    def process_count(self) -> int:
        """How many processes the cluster has. Each has a port for metrics."""
        return process_count(brokers=self.brokers, controllers=self.controllers, combined=self.combined)

    def lay_out(self, folder: Path) -> ClusterLayout:
        """Returns the layout of the cluster in this folder."""
        reserved = iter(self.reserved_ports)

        def chosen(usual: Sequence[int]) -> list[int]:
            return [next(reserved, port) for port in usual]

        layout = lay_out(
            folder,
            host=self.host,
            controller_ports=chosen(self.controller_ports),
            broker_ports=chosen(self.broker_ports),
            kafka_ports=chosen(self.kafka_ports),
            http_ports=chosen(_free_ports(self.host, self.process_count, FIRST_HTTP_PORT, self.first_http_port)),
            broker_config=self.settings.brokers,
            controller_config=self.settings.controllers,
            first_broker_id=self.first_broker_id,
            quorum_id=load_or_draw_quorum_id(folder),
            combined=self.combined,
            network=local_network(folder),
            secure=self.secure,
            testing=self.testing,
        ).with_registries(() if self.registry_port is None else (self.registry_port,))
        return replace(layout, cluster_config=self.settings.cluster, has_stored_settings=True)


class StandingCluster:
    """A cluster whose nodes run in the background. Its state is in its folder."""

    def __init__(self, layout: ClusterLayout, identities: Mapping[str, ProcessIdentity], command: Command) -> None:
        self.layout = layout
        self._command = command
        self.processes = ClusterProcesses(
            layout,
            command=command,
            environment={ROTATED_LOG_VARIABLE: LOG_FILE},
            identities=identities,
            on_spawn=self._spawned,
            launcher=LAUNCHER,
        )

    @classmethod
    def create(cls, folder: Path, plan: ClusterPlan, *, command: Command = node_command) -> Self:
        """Creates a new cluster in a folder that has none. Does not start it.

        :raises ClusterStateError: somebody else may have prepared the folder
        """
        folder = folder.absolute()
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        check_owner(folder)
        if links := links_out_of(folder, _OWN_NAMES):
            raise ClusterStateError(f"{links[0]}, which the cluster would overwrite; remove it, or use another folder")
        ignore_in_git(folder, {LOCK_FILE})
        cluster = cls(plan.lay_out(folder), {}, command)
        cluster.layout.create_bucket()
        cluster._save()
        return cluster

    @classmethod
    def load(cls, folder: Path, *, command: Command = node_command) -> Self:
        """Loads the cluster in this folder.

        :raises ClusterStateError: there is none, its state file cannot be read, or somebody else may have prepared it
        """
        check_operating_system()
        check_owner(folder)
        path = state_path(folder)
        try:
            state = json.loads(read_text(path, KafkaConfigurationError))
            if state["version"] != STATE_VERSION:
                raise ClusterStateError(
                    f"{path} has version {state['version']}, but this version of klamm supports {STATE_VERSION}; use "
                    "the version that created it, or delete the cluster and its data with `klamm clean`"
                )
            _check_origin(folder, state)
            layout = lay_out(
                folder.absolute(),
                host=state["host"],
                controller_ports=state["controller_ports"],
                broker_ports=state["broker_ports"],
                kafka_ports=state["kafka_ports"],
                http_ports=state["http_ports"],
                quorum_id=load_or_draw_quorum_id(folder),
                broker_config=state["broker_config"],
                controller_config=state["controller_config"],
                combined=state["combined"],
                network=local_network(folder),
                secure=state["secure"],
                testing=state["testing"],
                first_broker_id=state["first_broker_id"],
            ).with_registries(state["registry_ports"])
            layout = replace(layout, cluster_config=state["cluster_config"], has_stored_settings=True)
            identities = recorded_processes(state, folder)
        except FileNotFoundError as error:
            raise no_cluster(folder) from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise ClusterStateError(f"cannot read {path} ({error!r}); delete the cluster with `klamm clean`") from error
        return cls(layout, identities, command)

    def with_registry(self, port: int) -> Self:
        """Returns the same cluster with a schema registry at this port, which is not started. Its nodes may run."""
        cluster = type(self)(self.layout.with_registries([port]), self.processes.identities, self._command)
        cluster._save()
        return cluster

    def with_broker_config(self, settings: Mapping[str, str]) -> Self:
        """Returns the same cluster with further settings, which its brokers get at their next start."""
        layout = replace(self.layout, broker_config={**self.layout.broker_config, **settings})
        cluster = type(self)(layout, self.processes.identities, self._command)
        layout.create_bucket()
        cluster._save()
        return cluster

    # --- the cluster ---------------------------------------------------------------------------------------------

    def start(self, *, timeout_s: float = START_SECONDS_MAX, on_progress: OnProgress | None = None) -> None:
        """Starts all nodes, and waits until the quorum has a leader and all brokers are unfenced. The timeout starts
        again whenever a broker reports progress with its logs.

        :raises PortInUseError: another program uses a port; nothing was started
        :raises NodeStartError: a node did not get ready; all nodes were stopped
        :raises KafkaError: the value of a setting is not valid; all nodes were stopped
        """
        is_first_start = not is_formed(self.layout.folder)
        try:
            self._start_nodes(self.layout.members, timeout_s=timeout_s, on_progress=on_progress)
            with self._observer() as observer:
                await_cluster(self.layout, observer, deadline=time.monotonic() + timeout_s)
                if is_first_start and self.layout.cluster_config:
                    login = ClusterUsers(self.layout, lambda: observer).settings("klamm", ADMIN, "SCRAM-SHA-512")
                    apply_cluster_settings(self.layout.cluster_config, login, observer)
        except BaseException:
            self.processes.kill_all()
            control_process.stop(self.layout)
            raise

    def finalize_upgrade(self) -> int | None:
        """Raises metadata.version to the newest level of the running nodes. Returns it, or None if it had that level.

        :raises KafkaError: the controllers have refused it
        :raises WaitTimeoutError: a node does not keep up
        """
        with self._observer() as observer:
            cluster = observer.cluster()
            if cluster is None or cluster.metadata_version >= cluster.metadata_version_max:
                return None
            level: int = cluster.metadata_version_max
            login = ClusterUsers(self.layout, lambda: observer).settings("klamm", ADMIN, "SCRAM-SHA-512")
            finalize_upgrade(level, login, observer)
            return level

    def stop(self, *, timeout_s: float = STOP_SECONDS_MAX, on_progress: Callable[[str], None]) -> list[str]:
        """Shuts down the cluster and keeps its data. Returns the names of the nodes that had to be killed."""
        control_process.stop(self.layout)  # first: brokers then let go of the requests that faults keep waiting
        return self.processes.stop_all(timeout_s=timeout_s, on_progress=on_progress)

    def status(self) -> ClusterStatus:
        """Returns the current state."""
        from .local_status import local_status  # here, because most commands need only the cluster's addresses

        with self._observer() as observer:
            return local_status(self.layout, self.processes, observer)

    def states(self) -> dict[str, ProcessState]:
        """Returns the state of each node's process, by name."""
        return {spec.name: self.processes.state(spec) for spec in self.layout.members}

    # --- one node ------------------------------------------------------------------------------------------------

    def start_node(
        self,
        *specs: NodeSpec,
        log_dir_lost: bool = False,
        timeout_s: float = START_SECONDS_MAX,
        on_progress: OnProgress | None = None,
    ) -> None:
        """Starts nodes that are down, all at once, and waits until they are ready and unfenced; see `start`.

        With `log_dir_lost`, a broker can start with an empty folder even if its old one had the last copy of a
        partition.
        """
        options = [LOG_DIR_LOST] if log_dir_lost else []
        self._start_nodes(specs, options, timeout_s=timeout_s, on_progress=on_progress)
        for spec in specs:
            if spec.role == BROKER:
                with self._observer() as observer:
                    await_unfenced(spec, observer, deadline=time.monotonic() + timeout_s)

    def readmit(self, spec: NodeSpec, *, set_aside: bool) -> None:
        """Lets a controller that is down and lost its data join its quorum again, without data.

        :raises NodeStateError: it is running
        :raises ClusterStateError: its folder still has data
        """
        if self.processes.state(spec) is not ProcessState.DOWN:
            raise NodeStateError(f"{spec.name} is running; only a stopped controller can be readmitted")
        options = ["--set-aside"] if set_aside else []
        whom = ["--data-folder", str(spec.data_folder), "--quorum-id", self.layout.quorum_id]
        command = [sys.executable, "-P", "-m", "klamm.controller.format", "readmit", *options, *whom]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise ClusterStateError(Lines(done.stderr.strip()))

    # --- inside --------------------------------------------------------------------------------------------------

    def _start_nodes(
        self,
        specs: Sequence[NodeSpec],
        options: Sequence[str] = (),
        *,
        timeout_s: float,
        on_progress: OnProgress | None = None,
    ) -> None:
        with LAUNCHER.use(), contextlib.ExitStack() as reservations:
            down = [spec for spec in specs if self.processes.state(spec) is ProcessState.DOWN]
            for node in {node for spec in down for node in self.layout.in_process_of(spec)}:
                for port in node.ports:
                    reservations.callback(PortReservation(node.host, port).close)
            control_process.start(self.layout)
            started = self.processes.spawn(specs, options)
            self.processes.await_ready(started, timeout_s=timeout_s, on_progress=on_progress)

    def _observer(self) -> contextlib.AbstractContextManager[Any]:
        from .cluster_observer import ClusterObserver  # imported here, because it imports grpc

        return ClusterObserver(self.layout, lambda spec: self.processes.state(spec) is ProcessState.RUNNING)

    def _spawned(self, _: NodeProcess) -> None:
        self._save()  # immediately, so that the process can be found whatever happens next

    def _save(self) -> None:
        state = {
            "version": STATE_VERSION,
            "folder_id": folder_id(self.layout.folder),
            "host": self.layout.nodes[0].host,
            "controller_ports": [spec.port for spec in self.layout.controllers],
            "broker_ports": [spec.port for spec in self.layout.brokers],
            "kafka_ports": [spec.kafka_port for spec in self.layout.brokers if spec.kafka_port is not None],
            "http_ports": self.layout.http_ports,
            "registry_ports": [spec.port for spec in self.layout.registries],
            "broker_config": dict(self.layout.broker_config),
            "controller_config": dict(self.layout.controller_config),
            "cluster_config": dict(self.layout.cluster_config),
            "first_broker_id": self.layout.brokers[0].node_id,
            "combined": self.layout.is_combined,
            "secure": self.layout.is_secure,
            "testing": self.layout.is_testing,
            "processes": {
                name: {"pid": identity.pid, "start_time": identity.start_time}
                for name, identity in self.processes.identities.items()
            },
        }
        write_atomically(state_path(self.layout.folder), json.dumps(state, indent=2) + "\n")


def load_test_cluster(folder: Path, folder_option: str = "") -> StandingCluster:
    """Loads the test cluster in the folder. `folder_option` completes the commands that errors suggest.

    :raises ClusterStateError: the folder has no cluster of `klamm up --testing`
    """
    check_operating_system()
    if not exists(folder):
        raise ClusterStateError(f"there is no cluster in {folder}; start one with `klamm up --testing{folder_option}`")
    cluster = StandingCluster.load(folder)
    if not cluster.layout.is_testing:
        raise ClusterStateError(
            f"the cluster in {folder} was started without --testing, and its data cannot be used with it. Stop it with "
            f"`klamm down{folder_option}`, and start a test cluster with `klamm up --testing --folder ANOTHER_FOLDER`"
        )
    return cluster


def _check_origin(folder: Path, state: Any) -> None:
    """Refuses a cluster that was made elsewhere, such as one that came with a project, unless it is an ordinary one."""
    if state.get("folder_id") == folder_id(folder):
        return
    keys = ("broker_config", "controller_config", "cluster_config")
    settings = [f"{name}={value}" for key in keys for name, value in state[key].items()]
    settings += [] if state["host"] == ClusterPlan().host else [f"host={state['host']}"]
    if settings := settings + links_out_of(folder, _OWN_NAMES):
        shown = "".join(f"\n  {line!r}" for line in settings)
        message = Lines(
            f"the cluster in {folder} was made in another place, "
            f"and its nodes would use these with your permissions:{shown}"
            f'\nIf you trust them, set "folder_id": "{folder_id(folder)}" in {state_path(folder)}. Otherwise delete '
            "the cluster with `klamm clean`"
        )
        raise ClusterStateError(message)


def default_folder() -> Path:
    """Returns the folder of the cluster that is meant if no folder is named."""
    return Path(os.environ.get(FOLDER_VARIABLE) or ".klamm")


def option_for(folder: Path) -> str:
    """Returns the --folder option that a suggested command needs to reach the same cluster."""
    return "" if folder == default_folder() else f" --folder {shlex.quote(str(folder))}"


def state_path(folder: Path) -> Path:
    """Returns the path of the state file."""
    return folder / STATE_FILE


def recorded_processes(state: Any, folder: Path) -> dict[str, ProcessIdentity]:
    """Reads the processes in a state file, by name. A process that runs in another folder belongs to the cluster from
    which this folder was copied, and is left out.

    :raises ValueError, KeyError, TypeError, AttributeError: the state has another format
    """
    processes = {
        name: ProcessIdentity(int(process["pid"]), str(process["start_time"]))
        for name, process in state["processes"].items()
    }
    return {name: identity for name, identity in processes.items() if identity.works_in(folder / name)}


def exists(folder: Path) -> bool:
    """Returns True if the folder has a cluster.

    On Windows this is never so, because only programs in WSL can see its processes.
    """
    return can_run_servers() and path_exists(state_path(folder))


@contextlib.contextmanager
def lock(folder: Path) -> Iterator[None]:
    """Prevents other klamm commands from changing the cluster at the same time.

    :raises ClusterStateError: another command is running, or the folder does not exist or is not this user's alone
    """
    check_operating_system()
    if not folder.is_dir():
        raise no_cluster(folder)
    check_owner(folder)
    # A file of this name that is somebody else's keeps its content, and a link creates none elsewhere.
    with open(folder / LOCK_FILE, "a", opener=lambda path, flags: os.open(path, flags | os.O_NOFOLLOW, 0o600)) as file:
        try:
            lock_file(file.fileno())
        except BlockingIOError as error:
            raise ClusterStateError(
                f"another klamm command is using {folder}; try again when it has finished"
            ) from error
        yield


def no_cluster(folder: Path) -> ClusterStateError:
    """Returns the error for commands that need a cluster."""
    return ClusterStateError(
        f"there is no cluster in {folder}; start one with `klamm up{option_for(folder)}`, or name another folder "
        "with --folder"
    )


def free_registry_port(layout: ClusterLayout) -> int:
    """Returns the usual port of a schema registry if it is free, and otherwise another one."""
    return _free_ports(layout.nodes[0].host, 1, REGISTRY_PORT)[0]


def _free_ports(host: str, count: int, usual_first: int, first_port: int | None = None) -> list[int]:
    first = usual_first if first_port is None else first_port
    with contextlib.ExitStack() as held:
        try:
            for port in range(first, first + count):
                held.callback(PortReservation(host, port).close)
            return list(range(first, first + count))
        except PortInUseError:
            if first_port is not None:
                raise
        reservations = [PortReservation(host) for _ in range(count)]
        for reservation in reservations:
            held.callback(reservation.close)
        return [reservation.port for reservation in reservations]
