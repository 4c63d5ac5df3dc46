"""What a LocalCluster owns: ports, a folder, the processes of its nodes, a reaper, and perhaps a control server.

It is separate from LocalCluster so that it can be started before the LocalCluster exists (`spare_cluster.py`).
"""

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from ..transport.node_network import AWAITED_BROKERS_VARIABLE, TCP
from .machine import reaper
from .machine.cluster_processes import ClusterProcesses
from .machine.errors import ClusterStateError
from .machine.launcher import LAUNCHER
from .machine.layout import ClusterLayout, NodeSpec, lay_out, local_network, process_count
from .machine.node_process import (
    Command,
    NodeOrder,
    NodeProcess,
    ProcessState,
    dismiss_reaper,
    node_command,
    node_environment,
    start_reaper,
    tell_reaper_to_end,
)
from .machine.node_sockets import remove_sockets
from .machine.ports import PortReservation
from .machine.quorum_formation import load_or_draw_quorum_id
from .machine.settings import SortedSettings

if TYPE_CHECKING:
    from .control.server import ControlServer


class ClusterArguments(NamedTuple):
    """The validated arguments of LocalCluster. Equal arguments give the same kind of cluster."""

    brokers: int
    controllers: int
    data_folder: Path | None
    settings: SortedSettings
    racks: tuple[str, ...]
    combined: bool
    over_tcp: bool
    secure: bool
    testing: bool
    registries: int
    host: str
    command: Command
    first_broker_id: int = 1


class OwnedCluster:
    """The resources of one cluster. Call `order`, then `await_ready`, and always `close`."""

    def __init__(self, arguments: ClusterArguments) -> None:
        """Reserves the ports, and starts nothing."""
        self.arguments = arguments
        self._token = os.urandom(16).hex()
        nodes = arguments.controllers + 2 * arguments.brokers
        http = process_count(brokers=arguments.brokers, controllers=arguments.controllers, combined=arguments.combined)
        self._reservations = [PortReservation(arguments.host) for _ in range(nodes + http)]
        self.layout = _lay_out(arguments, self._token, [reservation.port for reservation in self._reservations])
        self.layout = self.layout.with_registries(self._reserve(arguments.registries))
        self._control: ControlServer | None = None
        self.processes = ClusterProcesses(
            self.layout,
            command=arguments.command,
            environment={reaper.TOKEN_VARIABLE: self._token},
            on_spawn=self._tell_reaper,
            launcher=LAUNCHER,
        )
        self._use_of_launcher = contextlib.ExitStack()
        self._reaper: subprocess.Popen[bytes] | None = None
        self._prepared: list[NodeSpec] = []
        self._was_ordered = False
        self._orders: list[NodeOrder] = []

    @property
    def control(self) -> ControlServer | None:
        """The control server, or None if this is not a test cluster."""
        if self._control is None and self.arguments.testing:
            from .control.server import ControlServer  # imported here, while the launcher starts

            self._control = ControlServer(self.layout.control_socket)
        return self._control

    def prepare(self) -> None:
        """Does the part of `order` that starts no node. A caller that is waiting anyway can do this early."""
        if self._reaper is None:
            LAUNCHER.keep()
            self._use_of_launcher.enter_context(LAUNCHER.use())
            if self.arguments.command is node_command:
                LAUNCHER.prepare(1, node_environment({}))  # first of all: a new launcher takes longest
            self._start_reaper()
        self.layout.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not self._was_ordered:
            self.layout.create_bucket()
        self.start_control()
        down = [spec for spec in self.layout.members if self.processes.state(spec) is ProcessState.DOWN]
        self.processes.prepare(down)
        self._prepared = down

    def order(self, *, await_all_brokers: bool) -> bool:
        """Begins to start all nodes that are down, and does not wait.

        With `await_all_brokers`, the brokers of a new cluster are ready only once all are unfenced. Returns True if so.
        """
        arguments = self.arguments
        is_new = not self._was_ordered and arguments.data_folder is None and arguments.command is node_command
        await_all_brokers = await_all_brokers and is_new and arguments.brokers > 0
        if not self._prepared:
            self.prepare()
        self._was_ordered = True
        down, self._prepared = self._prepared, []
        variables = {AWAITED_BROKERS_VARIABLE: str(arguments.brokers)} if await_all_brokers else {}
        self._orders = self.processes.order(down, variables=variables)
        return await_all_brokers

    def await_ready(self, timeout_s: float) -> None:
        """Waits until the nodes of the last `order` are ready.

        :raises NodeStartError: one did not get ready
        """
        self.processes.await_ready(self.processes.confirm(self._orders), timeout_s=timeout_s)
        self._orders = []

    def add_registry(self) -> None:
        """Gives a cluster without a schema registry one instance, which is not started."""
        self.layout = self.layout.with_registries(self._reserve(1))
        self.processes.add_registries(self.layout)

    def start_control(self) -> None:
        """Starts the control server, also after a stop of all nodes, which removes all sockets."""
        if self.control is not None:
            self.control.start()

    def close(self) -> None:
        """Kills all nodes, releases the ports, and removes the folder if it is temporary.

        :raises ClusterStateError: something could not be removed
        """
        self._release()
        remove_sockets(self.layout.network)
        if self._reaper is not None and dismiss_reaper(self._reaper) != 0:
            raise ClusterStateError(f"some files of the cluster could not be removed; see {self.layout.folder}")

    def begin_to_close(self) -> subprocess.Popen[bytes]:
        """Closes the cluster like `close`, but only renames the temporary folder.

        Returns the reaper, which removes it and then ends.
        """
        assert self._reaper is not None and self.arguments.data_folder is None
        self._release()
        with contextlib.suppress(OSError):  # the reaper removes it under either name
            self.layout.folder.rename(f"{self.layout.folder}{reaper.ENDED_SUFFIX}")
        tell_reaper_to_end(self._reaper)
        return self._reaper

    def _reserve(self, count: int) -> list[int]:
        reservations = [PortReservation(self.arguments.host) for _ in range(count)]
        self._reservations += reservations
        return [reservation.port for reservation in reservations]

    def _release(self) -> None:
        for order in self._orders:
            order.abandon()
        self.processes.kill_all()
        if self._control is not None:
            self._control.close()
        self._use_of_launcher.close()
        for reservation in self._reservations:
            reservation.close()

    def _start_reaper(self) -> None:
        # The sockets are outside of the folder if its path is long.
        folders = [self.layout.folder, self.layout.control_socket.parent] if self.arguments.data_folder is None else []
        self._reaper = start_reaper(self._token, folders)

    def _tell_reaper(self, node: NodeProcess) -> None:
        assert self._reaper is not None and self._reaper.stdin is not None  # order() has created it
        self._reaper.stdin.write(f"{node.identity.pid} {node.identity.start_time}\n".encode())
        self._reaper.stdin.flush()


def _lay_out(arguments: ClusterArguments, token: str, ports: list[int]) -> ClusterLayout:
    brokers = arguments.brokers
    controllers = arguments.controllers
    folder = arguments.data_folder or Path(tempfile.gettempdir()) / f"klamm-{token[:12]}"
    return lay_out(
        folder.absolute(),
        host=arguments.host,
        controller_ports=ports[:controllers],
        broker_ports=ports[controllers : controllers + brokers],
        kafka_ports=ports[controllers + brokers : controllers + 2 * brokers],
        http_ports=ports[controllers + 2 * brokers :],
        broker_config=arguments.settings.brokers,
        controller_config=arguments.settings.controllers,
        quorum_id=token if arguments.data_folder is None else load_or_draw_quorum_id(folder),
        racks=arguments.racks,
        combined=arguments.combined,
        network=TCP if arguments.over_tcp else local_network(folder),
        secure=arguments.secure,
        testing=arguments.testing,
        first_broker_id=arguments.first_broker_id,
    )
