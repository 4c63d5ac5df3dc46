"""The options of `klamm controller list`, `add` and `remove`. `controllers.py` implements them."""

from __future__ import annotations

from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .node_names import parse_node

Controller = Annotated[str, typer.Argument(metavar="N", help="The number of the controller, or its name.")]


def list_controllers(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the controllers.

    Observers follow the metadata, but have no vote. This works on any cluster.
    """
    from . import controllers as cli_controllers

    with client_errors():
        cli_controllers.list_all(bootstrap_servers, as_json)


def add_controller(node: Controller, bootstrap_servers: BootstrapServers = None) -> None:
    """Give a vote to a controller that has been started to join.

    It first copies the metadata. See "Change the controllers" in docs/operations.md. This works on any cluster.
    """
    from . import controllers as cli_controllers

    number = parse_node(node, "controller", "N")
    with client_errors():
        cli_controllers.add(bootstrap_servers, number)


def remove_controller(node: Controller, bootstrap_servers: BootstrapServers = None) -> None:
    """Take away the vote of a controller, whether it runs or not.

    If it is the active one, another takes over first. This works on any cluster.
    """
    from . import controllers as cli_controllers

    number = parse_node(node, "controller", "N")
    with client_errors():
        cli_controllers.remove(bootstrap_servers, number)
