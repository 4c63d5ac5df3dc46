"""AttachedCluster: the cluster of `klamm up --testing`, with the methods of LocalCluster. `Kit.attach` uses it."""

import threading
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Final, Self, override

from ..deploy.control.remote import RemoteControl
from ..deploy.local import START_SECONDS_MAX, STOP_SECONDS_MAX, LocalCluster
from ..deploy.machine import control_process
from ..deploy.machine.cluster_processes import ClusterProcesses
from ..deploy.machine.errors import ClusterStateError
from ..deploy.machine.layout import BROKER, ClusterLayout, NodeSpec
from ..deploy.machine.node_process import LOG_DIR_LOST, ProcessState
from ..deploy.machine.polling import monotonic
from ..deploy.machine.readiness import await_cluster, await_unfenced
from ..deploy.machine.settings import sort_settings
from ..deploy.machine.standing_cluster import StandingCluster, free_registry_port, load_test_cluster, lock

_STARTING: Final = threading.Lock()
"""Makes a second thread wait for its turn. The lock of the folder would refuse it instead."""


class AttachedCluster(LocalCluster):
    """A running cluster that this program does not own.

    Its nodes outlive this object, even those that it starts, and other programs may use them at the same time.
    """

    def __init__(self, folder: str | Path, folder_option: str = "") -> None:
        """Connects to the test cluster in a folder.

        :raises ClusterStateError: the folder has no test cluster, or it is not running
        """
        self._known_layout = load_test_cluster(Path(folder), folder_option).layout
        self._control = RemoteControl(self._known_layout, folder_option)
        self._control.ended_count()  # fails if the cluster is down
        self._settings = sort_settings(self._known_layout.cluster_config)
        self._observer = None
        self._known_users = None
        self._closed = False

    @override
    def __enter__(self) -> Self:
        return self

    @override
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    @property
    @override
    def control(self) -> RemoteControl:
        return self._control

    @override
    def start(self, *, wait: bool = True, timeout_s: float = START_SECONDS_MAX) -> Self:
        """Starts all nodes that are down."""
        self._start([spec for spec in self._layout.members if self.state_of(spec) is ProcessState.DOWN], (), timeout_s)
        if wait:
            await_cluster(self._layout, self.observer, deadline=monotonic() + timeout_s)
        return self

    @override
    def start_node(
        self, node: int | str, *, wait: bool = True, log_dir_lost: bool = False, timeout_s: float = START_SECONDS_MAX
    ) -> None:
        spec = self._layout.node(node)
        self._start([spec], [LOG_DIR_LOST] if log_dir_lost else (), timeout_s)
        if wait and spec.role == BROKER:
            await_unfenced(spec, self.observer, deadline=monotonic() + timeout_s)

    @override
    def stop(self, *, timeout_s: float = STOP_SECONDS_MAX) -> None:
        """Does what `klamm down` does.

        :raises ClusterStateError: a node did not stop in time and was killed
        """
        self._forget_connections()
        with lock(self.data_folder):
            killed = StandingCluster.load(self.data_folder).stop(timeout_s=timeout_s, on_progress=lambda _: None)
        if killed:
            raise ClusterStateError(f"killed, because they did not stop within {timeout_s:g} s: {', '.join(killed)}")

    @override
    def close(self) -> None:
        """Closes the connections. The cluster goes on."""
        self._closed = True
        self._forget_connections()

    @property
    @override
    def _layout(self) -> ClusterLayout:
        return self._known_layout

    @property
    @override
    def _processes(self) -> ClusterProcesses:
        return StandingCluster.load(self.data_folder).processes  # other programs may have started nodes since

    @override
    def _lay_out_registry(self) -> None:
        with _STARTING, lock(self.data_folder):
            cluster = StandingCluster.load(self.data_folder)
            if not cluster.layout.registries:
                cluster = cluster.with_registry(free_registry_port(cluster.layout))
        self._known_layout = cluster.layout

    def _start(self, specs: Sequence[NodeSpec], options: Sequence[str], timeout_s: float) -> None:
        for spec in specs:
            self._forget(spec)
        with _STARTING, lock(self.data_folder):
            control_process.start(self._layout)
            processes = self._processes
            started = processes.spawn(specs, options)
        processes.await_ready(started, timeout_s=timeout_s)
        for node in started:  # otherwise it would stay in the list of processes when it ends
            threading.Thread(target=node.popen.wait, name="klamm-node-wait", daemon=True).start()
