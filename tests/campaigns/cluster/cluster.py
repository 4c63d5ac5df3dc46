"""The cluster of a campaign: three brokers and their controllers, each a real process.

It uses the layout, the launcher and the observer of `LocalCluster`. Unlike that class, it can give each node a host of
its own, and brokers can join it later.
"""

import os
import re
import shutil
import signal
import threading
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from harness.s3_servers import SERVERS
from klamm.deploy.machine.cluster_observer import ClusterObserver
from klamm.deploy.machine.cluster_processes import ClusterProcesses
from klamm.deploy.machine.cluster_users import ClusterUsers
from klamm.deploy.machine.errors import ClusterStateError, NodeStartError, WaitTimeoutError
from klamm.deploy.machine.launcher import LAUNCHER
from klamm.deploy.machine.layout import BROKER, CONTROLLER, ClusterLayout, NodeSpec, Role, local_network
from klamm.deploy.machine.local_status import local_status
from klamm.deploy.machine.node_process import NodeProcess, ProcessState, await_ready
from klamm.deploy.machine.node_sockets import remove_sockets
from klamm.deploy.machine.ports import PortReservation
from klamm.deploy.machine.readiness import await_cluster, await_unfenced
from klamm.deploy.machine.reaper import TOKEN_VARIABLE
from klamm.deploy.machine.security_files import ADMIN, MECHANISMS, write_private
from klamm.proto.broker_pb2 import PartitionDescription
from klamm.transport.node_network import TCP

from campaigns.cluster.certificates import Certificates, HostedNode, SecureLayout
from campaigns.cluster.clock_shift import ClockShift
from campaigns.cluster.disk import SmallDisk
from campaigns.cluster.guard import PYTHON_PATH
from campaigns.cluster.hosts import Network, python_on
from campaigns.cluster.login_observer import LoginObserver

BROKERS: Final = 3
MIN_ISR: Final = 2
CLIENT_HOST: Final = "clients"
POLL_SECONDS: Final = 0.1
_DISK_BYTES: Final = 768 << 20
_START_SECONDS_MAX: Final = 90.0
_STOP_SECONDS_MAX: Final = 45.0
_HEALTHY_SECONDS_MAX: Final = 120.0
_RESPONSE_SECONDS_MAX: Final = 30.0
_RESTART_PAUSE_SECONDS: Final = 1.0
_UNEXPECTED_ERROR: Final = re.compile(
    r"Traceback \(most recent call last\)|\bCRITICAL\b|invariant|Fatal Python error|Exception ignored"
    r"|certificates_not_exchanged"
)
_ERRORS_SHOWN_MAX: Final = 20
_LINES_OF_AN_ERROR: Final = 25


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """The cluster that a campaign needs."""

    controllers: int = 3
    spare_brokers: int = 0  # brokers that a fault can add to the first three
    broker_config: Mapping[str, str] = field(default_factory=dict)
    controller_config: Mapping[str, str] = field(default_factory=dict)
    racks: tuple[str, ...] = ()
    own_hosts: bool = False
    """If True, each node gets its own network namespace, small disk and clock, as far as the machine allows. If False,
    the nodes start faster, because they are forked from one launcher.
    """
    start_attempts: int = 1  # how often a node that fails to start is started, as by a supervisor
    has_bucket: bool = False  # on a real S3 server

    @property
    def nodes(self) -> list[tuple[Role, int]]:
        controllers: list[tuple[Role, int]] = [(CONTROLLER, number + 1) for number in range(self.controllers)]
        return [*controllers, *((BROKER, number + 1) for number in range(BROKERS + self.spare_brokers))]

    @property
    def hosts(self) -> list[str]:
        return [*(f"{role}-{number}" for role, number in self.nodes), CLIENT_HOST]


class Cluster:
    """Call `start`, and in any case `close`. Faults may call the other methods from several threads."""

    def __init__(
        self, folder: Path, settings: ClusterSettings, network: Network, *, token: str, secure: bool, s3: str = "garage"
    ) -> None:
        """With `secure`, clients need TLS and a login, and nodes identify each other by certificates.

        The guard recognises the processes of this run by the `token` in their environment.
        """
        self.network = network
        self.client_environment = {TOKEN_VARIABLE: token, "PYTHONPATH": PYTHON_PATH}
        self._settings = settings
        self._exits = ExitStack()
        nodes = tuple(self._node(folder, role, number, secure=secure) for role, number in settings.nodes)
        if settings.has_bucket:
            self.s3_server = SERVERS[s3](folder.with_name(s3))
            self.s3_server.variables[TOKEN_VARIABLE] = token
            settings = replace(settings, broker_config={**settings.broker_config, **self.s3_server.settings()})
        self.layout = (SecureLayout if secure else ClusterLayout)(
            folder,
            nodes,
            settings.broker_config,
            settings.controller_config,
            uuid.uuid4().hex,
            racks=settings.racks,
            network=TCP if settings.own_hosts or secure else local_network(folder),
            is_secure=secure,
        )
        self.disks = {
            node.name: SmallDisk(node.disk, _DISK_BYTES) for node in nodes if node.role == BROKER and settings.own_hosts
        }
        self.clocks = ClockShift(folder / "clocks") if settings.own_hosts else None
        launcher = None if settings.own_hosts else LAUNCHER
        self.processes = ClusterProcesses(
            self.layout, command=self._command, environment={TOKEN_VARIABLE: token}, launcher=launcher
        )
        self.certificates = Certificates(self.layout) if secure else None
        self.observer: ClusterObserver = (
            ClusterObserver(self.layout, self.is_running)
            if self.certificates is None
            else LoginObserver(self.layout, self.is_running, self.certificates)
        )
        self.first_brokers = self.layout.brokers[:BROKERS]
        """The brokers that are members from start to end. Clients bootstrap from them."""
        self.users = ClusterUsers(replace(self.layout, nodes=self.first_brokers), lambda: self.observer)
        self.members = {spec.name for spec in self.layout.controllers + self.first_brokers}
        """The names of the nodes that belong to the cluster now, whether they are up or down."""
        self._lock = threading.Lock()
        self._aborted = threading.Event()

    # --- all nodes -----------------------------------------------------------------------------------------------

    @property
    def member_specs(self) -> tuple[NodeSpec, ...]:
        return tuple(spec for spec in self.layout.nodes if spec.name in self.members)

    def start(self) -> None:
        """Starts the controllers and the first brokers, and waits until they serve. :raises DeployError: they do not"""
        deadline = time.monotonic() + _START_SECONDS_MAX
        self.layout.folder.mkdir(mode=0o700, exist_ok=True)
        LAUNCHER.keep()
        self._exits.enter_context(LAUNCHER.use())
        for disk in self.disks.values():
            disk.mount()
            self._exits.callback(disk.unmount)
        if self._settings.has_bucket:
            self._exits.callback(self.s3_server.kill)
            self.s3_server.start()
        if self.clocks is not None:
            self.clocks.prepare([spec.name for spec in self.layout.nodes])
        if self.certificates is not None:
            self.certificates.create_files()
        self.processes.await_ready(self.processes.spawn(self.member_specs), timeout_s=_START_SECONDS_MAX)
        await_cluster(replace(self.layout, nodes=self.member_specs), self.observer, deadline=deadline)

    def stop(self) -> list[str]:
        """Shuts all nodes down cleanly. Returns the names of those that had to be killed."""
        self.users.close()
        self.observer.close()
        return self.processes.stop_all(timeout_s=_STOP_SECONDS_MAX)

    def abort(self) -> None:
        """Kills all nodes for good, and ends every `wait_until`."""
        self._aborted.set()
        for spec in self.layout.nodes:
            self.kill(spec)

    def close(self) -> None:
        """Kills the nodes that still run, unmounts the disks and releases the ports."""
        self.users.close()
        self.abort()
        remove_sockets(self.layout.network)
        self._exits.close()

    # --- one node ------------------------------------------------------------------------------------------------

    def is_running(self, spec: NodeSpec) -> bool:
        """True if the node's process runs, and is neither paused nor disconnected."""
        return self.processes.state(spec) is ProcessState.RUNNING

    def kill(self, spec: NodeSpec) -> None:
        """Kills the node with SIGKILL, unless it is down."""
        with self._lock:
            if self.processes.state(spec) is not ProcessState.DOWN:
                self.processes.kill(spec)
            self.observer.forget(spec.name)

    def spawn(self, specs: Sequence[NodeSpec]) -> None:
        """Starts those of the nodes that are down, all at once, and waits until each is ready.

        :raises NodeStartError: a node has failed in all its `start_attempts`
        """
        for attempts_left in reversed(range(self._settings.start_attempts)):
            with self._lock:
                down = [spec for spec in specs if self.processes.state(spec) is ProcessState.DOWN]
                started = [] if self._aborted.is_set() else self.processes.spawn(down)
            for node in started:
                self.observer.forget(node.spec.name)
            # Each node is awaited separately, because `ClusterProcesses.await_ready` kills all if one fails.
            failures = [failure for node in started if (failure := _start_failure(node)) is not None]
            if not failures:
                return
            if not attempts_left:
                raise failures[0]
            time.sleep(_RESTART_PAUSE_SECONDS)

    def await_unfenced(self, spec: NodeSpec) -> None:
        """Waits until the broker is in service. :raises WaitTimeoutError: that took too long"""
        await_unfenced(spec, self.observer, deadline=time.monotonic() + _START_SECONDS_MAX)

    def stop_node(self, spec: NodeSpec) -> None:
        """Shuts the node down cleanly. :raises ClusterStateError: it did not stop in time and was killed"""
        self.observer.forget(spec.name)
        if not self.processes.stop(spec, timeout_s=_STOP_SECONDS_MAX):
            raise ClusterStateError(f"{spec.name} did not stop within {_STOP_SECONDS_MAX:g} s and was killed")

    def remove_data(self, spec: NodeSpec) -> None:
        shutil.rmtree(spec.data_folder, ignore_errors=True)

    def exchange(self, spec: NodeSpec, files: Mapping[Path, bytes], *, listeners: int) -> None:
        """Replaces certificate files, and waits until a running node has logged that for this many listeners.

        :raises WaitTimeoutError: the node does not use the new files
        """
        before = _certificates_exchanged(spec)
        for path, content in files.items():
            write_private(path.with_suffix(".new"), content.decode())
            path.with_suffix(".new").replace(path)
        pid = self.processes.pid(spec)
        if pid is not None:
            os.kill(pid, signal.SIGHUP)
            self.wait_until(
                lambda: _certificates_exchanged(spec) >= before + listeners or not self.is_running(spec),
                timeout_s=_RESPONSE_SECONDS_MAX,
                what=f"{spec.name} to use new certificates; see {spec.log_path}",
            )

    # --- questions -----------------------------------------------------------------------------------------------

    def connection(self, library: str, user: str = ADMIN) -> dict[str, Any]:
        """Returns the settings with which this client library connects and, in a secure cluster, logs in."""
        return self.users.settings(library, user, MECHANISMS[0])

    def partitions(self) -> dict[tuple[str, int], PartitionDescription]:
        """Returns all partitions as the broker with the newest metadata sees them, or none if no broker responds."""
        response = self.observer.metadata()
        topics = response.topics if response is not None else ()
        return {(topic.name, one.partition): one for topic in topics for one in topic.partitions}

    def high_watermarks(self, topic: str) -> dict[int, int]:
        """Returns the high watermark of each partition. :raises WaitTimeoutError: a leader does not respond"""

        def ask() -> dict[int, int] | None:
            if (description := self.observer.topic(topic)) is None:
                return None
            found = self.observer.high_watermarks(description)
            return found if len(found) == len(description.partitions) else None

        return self.wait_until(ask, timeout_s=_RESPONSE_SECONDS_MAX, what=f"the high watermarks of {topic}")

    def is_available(self) -> bool:
        """True if every partition accepts writes, as far as the brokers know."""
        partitions = self.partitions().values()
        return bool(partitions) and all(one.leader_id >= 0 and len(one.isr) >= MIN_ISR for one in partitions)

    def await_healthy(self) -> None:
        """Waits until all nodes serve and all replicas are in sync. :raises WaitTimeoutError: that took too long"""
        try:
            self.wait_until(lambda: not self._unhealthy(), timeout_s=_HEALTHY_SECONDS_MAX, what="a healthy cluster")
        except WaitTimeoutError as error:
            raise WaitTimeoutError(f"{error}: {'; '.join(self._unhealthy())}") from None

    def status_problems(self) -> Sequence[str]:
        """Returns the problems that `klamm status` would show."""
        return local_status(replace(self.layout, nodes=self.member_specs), self.processes, self.observer).problems

    def logged_errors(self) -> list[str]:
        return unexpected_errors_in_logs({spec.name: spec.log_path for spec in self.layout.nodes})

    def wait_until[T](
        self, condition: Callable[[], T | None], *, timeout_s: float, what: str, poll_s: float = POLL_SECONDS
    ) -> T:
        """Calls `condition` until its result is true, and returns that. :raises WaitTimeoutError: that took too long"""
        deadline = time.monotonic() + timeout_s
        while not (result := condition()):
            if time.monotonic() >= deadline or self._aborted.wait(poll_s):
                raise WaitTimeoutError(f"timed out after {timeout_s:g} s while waiting for {what}")
        return result

    def _unhealthy(self) -> list[str]:
        found = [f"{spec.name} is not running" for spec in self.member_specs if not self.is_running(spec)]
        quorum = self.observer.quorum()
        if quorum is None or quorum.active_controller_id < 0:
            found.append("there is no active controller")
        else:
            found += [
                f"controller-{node.controller_id} is unreachable or {node.lag} entries behind"
                for node in quorum.nodes
                if not node.reachable or not 0 <= node.lag <= 1
            ]
        cluster = self.observer.cluster()
        unfenced = {broker.broker_id for broker in cluster.brokers if not broker.fenced} if cluster else set()
        members = {spec.node_id for spec in self.member_specs if spec.role == BROKER}
        found += [f"broker-{broker} is fenced" for broker in sorted(members - unfenced)]
        partitions = self.partitions()
        if not partitions:
            found.append("no broker reports any partition")
        for (topic, number), one in sorted(partitions.items()):
            if one.leader_id < 0 or len(one.isr) < len(one.replicas) or one.adding_replicas or one.removing_replicas:
                found.append(
                    f"{topic}-{number}: leader {one.leader_id}, replicas {list(one.replicas)}, ISR {list(one.isr)}, "
                    f"adding {list(one.adding_replicas)}, removing {list(one.removing_replicas)}"
                )
        return found

    # --- the layout ----------------------------------------------------------------------------------------------

    def _node(self, folder: Path, role: Role, number: int, *, secure: bool) -> HostedNode:
        name = f"{role}-{number}"
        host = self.network.address(name)

        def port(usual: int) -> int:
            if self.network.has_links:  # all ports are free on a host of its own
                return usual
            reservation = PortReservation(host)
            self._exits.callback(reservation.close)
            return reservation.port

        if role == CONTROLLER:
            return HostedNode(role, number, host, port(9292), folder / name)
        nodes_port = port(9392) if secure else None
        return HostedNode(role, number, host, port(9192), folder / name, port(9092), nodes_port=nodes_port)

    def _command(self, spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]:
        arguments = ["-m", f"klamm.{spec.role}", "--config", str(spec.config_path)]
        command = python_on(self.network, spec.name, *arguments, *(["--new-quorum"] if new_quorum else []))
        return command if self.clocks is None else self.clocks.command(spec.name, command)


def unexpected_errors_in_logs(logs: Mapping[str, Path]) -> list[str]:
    """Returns the tracebacks and fatal errors in these logs, by the names of their nodes. No fault excuses them."""
    found = []
    for node, path in logs.items():
        lines = path.read_text(encoding="utf-8", errors="replace").splitlines() if path.exists() else []
        for index, line in enumerate(lines):
            if _UNEXPECTED_ERROR.search(line):
                excerpt = "\n    ".join(lines[max(0, index - 1) : index + _LINES_OF_AN_ERROR])
                found.append(f"{node} logged, in line {index + 1} of {path}:\n    {excerpt}")
    return found[:_ERRORS_SHOWN_MAX]


def _certificates_exchanged(spec: NodeSpec) -> int:
    return spec.log_path.read_bytes().count(b"certificates_exchanged") if spec.log_path.exists() else 0


def _start_failure(node: NodeProcess) -> NodeStartError | None:
    try:
        await_ready([node], timeout_s=_START_SECONDS_MAX)
    except NodeStartError as error:
        node.popen.kill()
        node.popen.wait()
        if node.popen.stdout is not None:
            node.popen.stdout.close()
        return error
    return None
