"""The processes of a cluster's nodes: starts several at once, and kills, pauses, resumes and stops them.

It knows nothing about the state of the quorum and the brokers. `cluster_observer.py` asks for this over gRPC.
"""

import signal
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from . import node_sockets
from .client_settings import write_settings
from .errors import ClusterStateError, NodeStartError, NodeStateError
from .launcher import ChildProcess, SharedLauncher, can_launch
from .layout import CONTROLLER, REGISTRY, ClusterLayout, NodeSpec, is_node_folder
from .node_process import (
    Command,
    NodeOrder,
    NodeProcess,
    OnProgress,
    ProcessIdentity,
    ProcessState,
    await_ready,
    node_command,
    node_environment,
)
from .polling import monotonic
from .quorum_formation import is_formed, mark_formed
from .security_files import create_metrics_token, create_secrets, first_users, metrics_token_path

POLL_SECONDS: Final = 0.002


class ClusterProcesses:
    """The processes of the nodes, and operations on them."""

    def __init__(
        self,
        layout: ClusterLayout,
        *,
        command: Command = node_command,
        environment: Mapping[str, str] | None = None,
        on_spawn: Callable[[NodeProcess], None] = lambda _: None,
        identities: Mapping[str, ProcessIdentity] | None = None,
        launcher: SharedLauncher | None = None,
    ) -> None:
        """Prepares to manage the processes of a cluster.

        `identities` are the processes that another program started earlier, by name. Without a `launcher`, each node
        imports its modules itself.
        """
        self._layout = layout
        self._command = command
        self._environment = dict(environment or {})
        self._on_spawn = on_spawn
        self._launcher = launcher
        self._children: dict[str, ChildProcess] = {}
        self.identities: dict[str, ProcessIdentity] = dict(identities or {})

    def add_registries(self, layout: ClusterLayout) -> None:
        """Switches to a layout that has a schema registry and is otherwise the same."""
        self._layout = layout

    def state(self, spec: NodeSpec) -> ProcessState:
        """Returns the state of the node's process, which is DOWN if it never started."""
        identity = self.identities.get(spec.process)
        if identity is None:
            return ProcessState.DOWN
        state = identity.state()
        child = self._children.get(spec.process)
        if state is ProcessState.DOWN and child is not None:
            child.wait()  # reads the exit code, so that no zombie remains
        if state is ProcessState.RUNNING and node_sockets.is_cut_off(self._layout, spec):
            return ProcessState.CUT_OFF
        return state

    def pid(self, spec: NodeSpec) -> int | None:
        """Returns the pid of the node, or None if it is down."""
        return None if self.state(spec) is ProcessState.DOWN else self.identities[spec.process].pid

    def spawn(self, specs: Sequence[NodeSpec], options: Sequence[str] = ()) -> list[NodeProcess]:
        """Starts the processes of these nodes at the same time, without waiting for them. A broker and a controller
        that share a process start together. `options` are added to each command line.

        :raises NodeStateError: one of them is running
        :raises ClusterStateError: the folder of one of them has files of somebody else
        """
        self.prepare(specs)
        return self.confirm(self.order(specs, options))

    def prepare(self, specs: Sequence[NodeSpec]) -> None:
        """Writes the files of these nodes. This is the first step of `spawn`."""
        for spec in specs:
            if self.state(spec) is not ProcessState.DOWN:
                raise NodeStateError(f"{spec.name} is already {self.state(spec).value} (pid {self.pid(spec)})")
            if spec.folder.exists() and not is_node_folder(spec.folder):
                raise ClusterStateError(
                    f"{spec.folder} has files that are not of this cluster; move it away, or choose another folder for "
                    "the cluster"
                )
        if self._layout.is_secure:
            create_secrets(self._layout.folder, self._layout.nodes[0].host)
            write_settings(self._layout)
        if self._layout.metrics_token_path == metrics_token_path(self._layout.folder):
            create_metrics_token(self._layout.folder)
        for spec in specs:
            spec.folder.mkdir(mode=0o700, parents=True, exist_ok=True)  # settings may have passwords
            spec.config_path.write_text(self._layout.config_text(spec), encoding="utf-8")
        node_sockets.connect(self._layout, specs)

    def order(
        self, specs: Sequence[NodeSpec], options: Sequence[str] = (), variables: Mapping[str, str] | None = None
    ) -> list[NodeOrder]:
        """Orders the processes, without waiting for the launcher.

        This is the second step of `spawn`. `variables` are added to the environment.
        """
        commands = {spec.process: (spec, [*self._command_of(spec), *options]) for spec in specs}
        environment = node_environment({**self._environment, **(variables or {})})
        if self._launcher is not None:
            self._launcher.prepare(sum(can_launch(command) for _, command in commands.values()), environment)
        orders = []
        for spec, command in commands.values():
            orders.append(NodeOrder(spec, command, environment, self._launcher))
            if orders[-1].process is not None:
                self._note(orders[-1].process)
        return orders

    def confirm(self, orders: Sequence[NodeOrder]) -> list[NodeProcess]:
        """Returns the ordered processes once they have started. This is the last step of `spawn`."""
        return [order.process or self._note(order.confirm()) for order in orders]

    def _note(self, node: NodeProcess) -> NodeProcess:
        self.identities[node.spec.process] = node.identity
        self._children[node.spec.process] = node.popen
        self._on_spawn(node)
        return node

    def _command_of(self, spec: NodeSpec) -> Sequence[str]:
        new_quorum = (spec.role == CONTROLLER or spec.is_combined) and not is_formed(self._layout.folder)
        users = first_users(self._layout.folder) if new_quorum and self._layout.is_secure else ()
        takes_faults = self._layout.is_testing and (spec.role != CONTROLLER or spec.is_combined)
        testing = ("--testing", str(self._layout.control_socket)) if takes_faults else ()
        return [*self._command(spec, new_quorum=new_quorum), *(f"--add-scram={user}" for user in users), *testing]

    def await_ready(
        self, started: Sequence[NodeProcess], *, timeout_s: float, on_progress: OnProgress | None = None
    ) -> None:
        """Waits until all of them are ready, see `node_process.await_ready`. If one fails, kills all nodes in
        `started`.

        :raises NodeStartError: one did not get ready
        """
        try:
            await_ready(started, timeout_s=timeout_s, on_progress=on_progress)
        except NodeStartError:
            for node in started:
                node.popen.kill()
                node.popen.wait()
                if node.popen.stdout is not None:
                    node.popen.stdout.close()
            raise
        if all(self.state(spec) is not ProcessState.DOWN for spec in self._layout.controllers):
            mark_formed(self._layout.folder)  # this also covers controllers that were started one by one

    def kill(self, spec: NodeSpec) -> None:
        """Kills the node with SIGKILL and waits until its process has ended.

        :raises NodeStateError: it is down
        """
        self._signal(spec, signal.SIGKILL)
        self.wait_down(spec, timeout_s=10.0)

    def kill_all(self) -> None:
        """Kills all running nodes with SIGKILL. Ignores those that end on their own at the same time."""
        for identity in self.identities.values():
            identity.send(signal.SIGKILL)
        for spec in self._layout.members:
            self.wait_down(spec, timeout_s=10.0)

    def pause(self, spec: NodeSpec) -> None:
        """Pauses the node with SIGSTOP. It keeps its connections but does nothing.

        :raises NodeStateError: it is not running
        """
        if self.state(spec) is ProcessState.PAUSED:
            raise NodeStateError(f"{spec.name} is already paused")
        self._signal(spec, signal.SIGSTOP)
        self._wait(lambda: self.state(spec) is not ProcessState.RUNNING, timeout_s=10.0)

    def resume(self, spec: NodeSpec) -> None:
        """Resumes the node with SIGCONT.

        :raises NodeStateError: it is not paused
        """
        if self.state(spec) in (ProcessState.RUNNING, ProcessState.CUT_OFF):
            raise NodeStateError(f"{spec.name} is not paused")
        self._signal(spec, signal.SIGCONT)

    def cut_off(self, spec: NodeSpec) -> None:
        """Separates the node from all others, as if the network between them were broken. Clients still reach it.

        :raises NodeStateError: it is not running, does not respond, or is cut off already
        """
        if spec.role == REGISTRY:
            raise NodeStateError(f"{spec.name} is a client of the brokers and cannot be cut off; pause or kill it")
        if self.state(spec) is not ProcessState.RUNNING:
            raise NodeStateError(f"{spec.name} is already {self.state(spec).value}")
        node_sockets.cut_off(self._layout, spec, self.identities[spec.process])

    def reconnect(self, spec: NodeSpec) -> None:
        """Ends `cut_off`.

        :raises NodeStateError: it is not cut off
        """
        if self.state(spec) is not ProcessState.CUT_OFF:
            raise NodeStateError(f"{spec.name} is not cut off")
        node_sockets.connect(self._layout, [spec])

    def stop(self, spec: NodeSpec, *, timeout_s: float) -> bool:
        """Asks the node to shut down cleanly and waits. Kills it after the timeout.

        Returns False if it had to be killed. Returns True if it was already down.
        """
        identity = self.identities.get(spec.process)
        if identity is None or not identity.send(signal.SIGTERM):
            return True
        identity.send(signal.SIGCONT)  # a paused process does not handle SIGTERM
        if self.wait_down(spec, timeout_s=timeout_s):
            return True
        identity.send(signal.SIGKILL)
        self.wait_down(spec, timeout_s=10.0)
        return False

    def stop_all(self, *, timeout_s: float, on_progress: Callable[[str], None] = lambda _: None) -> list[str]:
        """Shuts down the whole cluster: first the schema registry, then the brokers one by one, each of which hands
        over its leaderships, then the controllers.

        Nodes that share a process are stopped all at once, because they coordinate the order themselves. Reports each
        step before it starts, and returns the names of the processes that had to be killed.
        """
        killed = self._stop_together(self._layout.registries, timeout_s, on_progress)
        for spec in self._layout.brokers:
            if not spec.is_combined and self.state(spec) is not ProcessState.DOWN:
                on_progress(f"stopping {spec.process}")
                if not self.stop(spec, timeout_s=timeout_s):
                    killed.append(spec.process)
        killed += self._stop_together([s for s in self._layout.brokers if s.is_combined], timeout_s, on_progress)
        killed += self._stop_together(self._layout.controllers, timeout_s, on_progress)
        node_sockets.remove_sockets(self._layout.network)  # many programs cannot copy a folder with links to nothing
        return killed

    def _stop_together(
        self, specs: Sequence[NodeSpec], timeout_s: float, on_progress: Callable[[str], None]
    ) -> list[str]:
        """Stops all of them at once. One by one, the remaining controllers would only elect new leaders."""
        specs = [spec for spec in specs if self.state(spec) is not ProcessState.DOWN]
        if specs:
            on_progress(f"stopping {', '.join(spec.process for spec in specs)}")
        for spec in specs:
            identity = self.identities.get(spec.process)
            if identity is not None and identity.send(signal.SIGTERM):
                identity.send(signal.SIGCONT)
        return [spec.process for spec in specs if not self.stop(spec, timeout_s=timeout_s)]

    def wait_down(self, spec: NodeSpec, *, timeout_s: float) -> bool:
        """Waits until the process has ended. Returns False after the timeout."""
        return self._wait(lambda: self.state(spec) is ProcessState.DOWN, timeout_s=timeout_s)

    def _signal(self, spec: NodeSpec, signal_number: int) -> None:
        identity = self.identities.get(spec.process)
        if identity is None or not identity.send(signal_number):
            raise NodeStateError(f"{spec.name} is down")

    @staticmethod
    def _wait(condition: Callable[[], bool], *, timeout_s: float) -> bool:
        deadline = monotonic() + timeout_s
        while not condition():
            if monotonic() >= deadline:
                return False
            time.sleep(POLL_SECONDS)
        return True
