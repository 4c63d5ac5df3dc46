"""`klamm configs ...`: the cluster-wide defaults for settings of topics."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from ...client.structs import ConfigResource, ConfigResourceType
from ..terminal.output import (
    BootstrapServers,
    Json,
    client_errors,
    connected_admin,
    parse_pairs,
    print_json,
    print_table,
    say,
)
from .commands import command_group

commands = command_group()

_CLUSTER: Final = ""
"""The name of the resource that stands for all brokers."""


@commands.command("describe")
@client_errors()
def describe_defaults(
    everything: Annotated[bool, typer.Option("--all", help="Show also those that nobody has changed.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the cluster-wide defaults that were changed."""
    resource = ConfigResource(ConfigResourceType.BROKER, _CLUSTER)
    with connected_admin(bootstrap_servers) as admin:
        entries = [
            entry for entry in admin.describe_configs([resource])[resource] if everything or entry.source == "CLUSTER"
        ]
    if as_json:
        print_json({entry.name: entry.value for entry in entries})
    elif entries:
        print_table(("broker setting", "cluster-wide default"), [(entry.name, entry.value) for entry in entries])
    else:
        say("No cluster-wide default has been changed. To change one: klamm configs alter SETTING=VALUE")


@commands.command("alter")
@client_errors()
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
    if not settings and not delete_config:
        raise typer.BadParameter("nothing to change; name a SETTING=VALUE, or use --delete-config")
    changes: dict[str, str | None] = {
        **dict(parse_pairs(settings or [], "SETTING=VALUE")),
        **dict.fromkeys(delete_config or []),
    }
    with connected_admin(bootstrap_servers) as admin:
        admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, _CLUSTER, changes)])
    say("Changed the cluster-wide defaults.")
