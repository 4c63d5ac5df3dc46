"""The options of `klamm configs ...`. `configs.py` implements the commands."""

from __future__ import annotations

from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands

configs_app = typer.Typer(help="Set cluster-wide defaults for all topics.", no_args_is_help=True, cls=Commands)


@configs_app.command("describe")
def describe_defaults(
    everything: Annotated[bool, typer.Option("--all", help="Show also those that nobody has changed.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the cluster-wide defaults that were changed."""
    from . import configs as cli_configs

    with client_errors():
        cli_configs.describe(bootstrap_servers, everything, as_json)


@configs_app.command("alter")
def alter_defaults(
    settings: Annotated[
        list[str] | None,
        typer.Argument(metavar="SETTING=VALUE", help="A broker setting, such as log.retention.ms=3600000."),
    ] = None,
    delete_config: Annotated[
        list[str] | None,
        typer.Option("--delete-config", metavar="SETTING", help="Go back to Klamm's own default. Can be repeated."),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Change cluster-wide defaults. They apply at once.

    They have the names of broker settings, and count for every topic that has no value of its own. To change a single
    topic, use `klamm topics alter`.
    """
    from . import configs as cli_configs

    if not settings and not delete_config:
        raise typer.BadParameter("nothing to change; name a SETTING=VALUE, or use --delete-config")
    with client_errors():
        cli_configs.alter(bootstrap_servers, settings or [], delete_config or [])
