"""`klamm controller ...`: the processes of controllers on this machine, and the quorum of any cluster."""

from typing import Annotated

import typer

from ..client.structs import QuorumInfo, QuorumNodeInfo
from ..deploy.machine.layout import CONTROLLER
from ..deploy.machine.standing_cluster import option_for
from ..proto.errors import NodeNotReadyError
from .arguments import parse_node
from .folder import FOLDER, Folder
from .nodes import Node, act_on_node, node_commands
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    print_json,
    print_table,
    say,
)

commands = node_commands(CONTROLLER)

Controller = Annotated[str, typer.Argument(metavar="N", help="The number of the controller, or its name.")]


@commands.command("start")
def start_controller(node: Node, folder: Folder = FOLDER) -> None:
    """Start a controller that is down. Returns when it is ready."""
    names = act_on_node(folder, CONTROLLER, node, lambda cluster, spec: cluster.start_node(spec, on_progress=print))
    say(f"Started {names}.")


@commands.command("readmit")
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
    act_on_node(folder, CONTROLLER, node, lambda cluster, spec: cluster.readmit(spec, set_aside=set_aside))
    number = parse_node(node, CONTROLLER)
    say(f"controller-{number} may join again. Start it with: klamm controller start {number}{option_for(folder)}")


@commands.command("list")
@client_errors()
def list_controllers(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the controllers.

    Observers follow the metadata, but have no vote. This works on any cluster.
    """
    with connected_admin(bootstrap_servers) as admin:
        quorum = admin.describe_cluster().quorum
    if quorum is None:
        raise NodeNotReadyError("no controller answers")
    rows = [(node, _role(quorum, node)) for node in quorum.nodes]
    rows += [(node, "observer") for node in quorum.observers]
    if as_json:
        print_json(
            [
                {
                    "controller": node.controller_id,
                    "role": role,
                    "address": node.address,
                    "reachable": node.reachable,
                    "lag": node.lag,
                    "last_heard_ms": node.last_heard_ms,
                    "last_caught_up_ms": node.last_caught_up_ms,
                    "directory_id": None if node.directory_id is None else str(node.directory_id),
                }
                for node, role in rows
            ]
        )
        return
    print_table(
        ("controller", "role", "address", "lag", "caught up"),
        [
            (
                node.controller_id,
                role if node.reachable else f"{role}, not reachable",
                node.address or "Unix socket",
                "" if node.lag is None else node.lag,
                "" if (seconds := quorum.seconds_since_caught_up(node)) is None else f"{seconds:.0f} s ago",
            )
            for node, role in rows
        ],
    )


@commands.command("add")
@client_errors()
def add_controller(node: Controller, bootstrap_servers: BootstrapServers = None) -> None:
    """Add a controller to the quorum, after it was started to join.

    It first copies the metadata. See docs/operations/nodes.md. This works on any cluster.
    """
    controller = parse_node(node, CONTROLLER)
    with connected_admin(bootstrap_servers) as admin:
        admin.add_controller(controller)
    say(f"controller-{controller} votes now.")


@commands.command("remove")
@client_errors()
def remove_controller(node: Controller, yes: Yes = False, bootstrap_servers: BootstrapServers = None) -> None:
    """Take away the vote of a controller, whether it runs or not.

    If it is the active one, another takes over first. This works on any cluster.
    """
    controller = parse_node(node, CONTROLLER)
    with connected_admin(bootstrap_servers) as admin:
        confirm(f"Take away the vote of controller-{controller}", bootstrap_servers, yes=yes)
        admin.remove_controller(controller)
    say(f"controller-{controller} has no vote any more in {cluster_at(bootstrap_servers)}. You can stop it.")


def _role(quorum: QuorumInfo, node: QuorumNodeInfo) -> str:
    return "active" if node.controller_id == quorum.active_controller_id else "voter"
