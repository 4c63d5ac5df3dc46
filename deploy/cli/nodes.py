"""`klamm broker ...` and `klamm controller ...`: kill, pause, resume, cut off and start single nodes."""

from __future__ import annotations

import errno
import os
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Final

import typer

from ..machine.layout import BROKER, CONTROLLER, NodeSpec, Role
from ..machine.standing_cluster import StandingCluster, lock
from ..terminal.output import say
from .client_commands import brokers
from .commands import Commands
from .controllers_app import add_controller, list_controllers, remove_controller
from .node_names import parse_node
from .partitions_app import drain_broker, maintenance, may_stop, replace_broker, unregister_broker


def _no_file(folder: Path) -> Path:
    """Returns the folder. :raises NotADirectoryError: it is a file"""
    if folder.exists() and not folder.is_dir():
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(folder))
    return folder


FOLDER: Final = Path(".klamm")
Folder = Annotated[
    Path, typer.Option(callback=_no_file, help="The folder of the cluster, with its configuration, logs and data.")
]
Node = Annotated[str, typer.Argument(metavar="N", help="The number of the node, or its name: 2 or broker-2.")]


def option_for(folder: Path) -> str:
    """Returns the --folder option that a suggested command needs to reach the same cluster."""
    return "" if folder == FOLDER else f" --folder {shlex.quote(str(folder))}"


def node_commands(role: Role) -> typer.Typer:
    """Returns the commands for nodes of one role."""
    ways = (
        "Kill, pause, start or replace a broker."
        if role == BROKER
        else "Kill, pause, start, add or remove a controller."
    )
    app = typer.Typer(help=ways, no_args_is_help=True, cls=Commands)

    @app.command()
    def kill(node: Node, folder: Folder = FOLDER) -> None:
        """Kill the process at once (SIGKILL)."""
        names = _do(folder, role, node, lambda cluster, spec: cluster.processes.kill(spec))
        say(f"Killed {names}. Start it again with: klamm {role} start {parse_node(node, role)}{option_for(folder)}")

    @app.command()
    def pause(node: Node, folder: Folder = FOLDER) -> None:
        """Pause the process (SIGSTOP). It keeps its connections but does nothing."""
        names = _do(folder, role, node, lambda cluster, spec: cluster.processes.pause(spec))
        say(f"Paused {names}. Resume it with: klamm {role} resume {parse_node(node, role)}{option_for(folder)}")

    @app.command()
    def resume(node: Node, folder: Folder = FOLDER) -> None:
        """Resume a paused process (SIGCONT)."""
        names = _do(folder, role, node, lambda cluster, spec: cluster.processes.resume(spec))
        say(f"Resumed {names}.")

    @app.command()
    def cut_off(node: Node, folder: Folder = FOLDER) -> None:
        """Cut the node off from all others. It runs, and clients still reach it."""
        names = _do(folder, role, node, lambda cluster, spec: cluster.processes.cut_off(spec))
        say(f"Cut off {names}. End that with: klamm {role} reconnect {parse_node(node, role)}{option_for(folder)}")

    @app.command()
    def reconnect(node: Node, folder: Folder = FOLDER) -> None:
        """Connect a node again that was cut off."""
        names = _do(folder, role, node, lambda cluster, spec: cluster.processes.reconnect(spec))
        say(f"Reconnected {names}.")

    if role == CONTROLLER:
        app.command("start")(start_controller)
        app.command()(readmit)
        app.command("list")(list_controllers)
        app.command("add")(add_controller)
        app.command("remove")(remove_controller)
    else:
        app.command("start")(start_broker)
        app.command("list")(brokers)
        app.command("replace")(replace_broker)
        app.command("drain")(drain_broker)
        app.command("maintenance")(maintenance)
        app.command("may-stop")(may_stop)
        app.command("unregister")(unregister_broker)
    return app


def start_controller(node: Node, folder: Folder = FOLDER) -> None:
    """Start a controller that is down. Returns when it is ready."""
    names = _do(folder, CONTROLLER, node, lambda cluster, spec: cluster.start_node(spec, on_progress=print))
    say(f"Started {names}.")


def start_broker(
    node: Node,
    log_dir_lost: Annotated[
        bool,
        typer.Option(
            "--log-dir-lost",
            help="Start with an empty log directory, even if the lost one held the last copy of some records.",
        ),
    ] = False,
    folder: Folder = FOLDER,
) -> None:
    """Start a broker that is down. Returns when it takes part in the cluster."""

    def start(cluster: StandingCluster, spec: NodeSpec) -> None:
        cluster.start_node(spec, log_dir_lost=log_dir_lost, on_progress=print)

    names = _do(folder, BROKER, node, start)
    say(f"Started {names}.")


def readmit(
    node: Node,
    set_aside: Annotated[
        bool, typer.Option("--set-aside", help="Move damaged files to a folder next to it instead of refusing them.")
    ] = False,
    folder: Folder = FOLDER,
) -> None:
    """Let a controller that lost its data join the quorum again.

    The other controllers must still have theirs. Start the controller afterwards. It copies the metadata
    from the leader before it votes.
    """
    _do(folder, CONTROLLER, node, lambda cluster, spec: cluster.readmit(spec, set_aside=set_aside))
    number = parse_node(node, CONTROLLER)
    say(f"controller-{number} may join again. Start it with: klamm controller start {number}{option_for(folder)}")


def _do(folder: Path, role: Role, node: str, action: Callable[[StandingCluster, NodeSpec], None]) -> str:
    """Returns the name of the node: "broker-1", or "controller-1 (with broker-1)" if they share a process."""
    number = parse_node(node, role)
    with lock(folder):
        cluster = StandingCluster.load(folder)
        try:
            spec = cluster.layout.node(f"{role}-{number}")
        except KeyError as error:
            raise typer.BadParameter(error.args[0], param_hint="N") from error
        action(cluster, spec)
        others = [each.name for each in cluster.layout.in_process_of(spec) if each != spec]
        return f"{spec.name} (with {', '.join(others)})" if others else spec.name
