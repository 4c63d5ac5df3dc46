"""What `klamm broker` and `klamm controller` share: kill, pause, resume and cut off a node on this machine."""

from collections.abc import Callable
from pathlib import Path
from typing import Annotated

import typer

from ..deploy.machine.layout import NodeSpec, Role
from ..deploy.machine.standing_cluster import StandingCluster, lock, option_for
from .arguments import parse_node
from .commands import command_group
from .folder import FOLDER, Folder
from .terminal.output import say

Node = Annotated[
    str, typer.Argument(metavar="N", help="The number of the node, or its name, such as 2, broker-2 or controller-2.")
]


def node_commands(role: Role) -> typer.Typer:
    """Returns a group with the commands that nodes of both roles have."""
    app = command_group()

    @app.command()
    def kill(node: Node, folder: Folder = FOLDER) -> None:
        """Kill the process at once (SIGKILL)."""
        names = act_on_node(folder, role, node, lambda cluster, spec: cluster.processes.kill(spec))
        say(f"Killed {names}. Start it again with: klamm {role} start {parse_node(node, role)}{option_for(folder)}")

    @app.command()
    def pause(node: Node, folder: Folder = FOLDER) -> None:
        """Pause the process (SIGSTOP). It keeps its connections but does nothing."""
        names = act_on_node(folder, role, node, lambda cluster, spec: cluster.processes.pause(spec))
        say(f"Paused {names}. Resume it with: klamm {role} resume {parse_node(node, role)}{option_for(folder)}")

    @app.command()
    def resume(node: Node, folder: Folder = FOLDER) -> None:
        """Resume a paused process (SIGCONT)."""
        names = act_on_node(folder, role, node, lambda cluster, spec: cluster.processes.resume(spec))
        say(f"Resumed {names}.")

    @app.command()
    def cut_off(node: Node, folder: Folder = FOLDER) -> None:
        """Cut the node off from all others. It keeps running, and a broker serves its clients until it notices."""
        names = act_on_node(folder, role, node, lambda cluster, spec: cluster.processes.cut_off(spec))
        say(f"Cut off {names}. End that with: klamm {role} reconnect {parse_node(node, role)}{option_for(folder)}")

    @app.command()
    def reconnect(node: Node, folder: Folder = FOLDER) -> None:
        """Connect a node again that was cut off."""
        names = act_on_node(folder, role, node, lambda cluster, spec: cluster.processes.reconnect(spec))
        say(f"Reconnected {names}.")

    return app


def act_on_node(folder: Path, role: Role, node: str, action: Callable[[StandingCluster, NodeSpec], None]) -> str:
    """Runs the action, and returns "broker-1", or "controller-1 (with broker-1)" if the two share a process."""
    number = parse_node(node, role)
    with lock(folder):
        cluster = StandingCluster.load(folder)
        try:
            spec = cluster.layout.node(f"{role}-{number}")
        except KeyError as error:
            raise typer.BadParameter(error.args[0], param_hint="N") from error
        action(cluster, spec)
        others = [neighbour.name for neighbour in cluster.layout.in_process_of(spec) if neighbour != spec]
        return f"{spec.name} (with {', '.join(others)})" if others else spec.name
