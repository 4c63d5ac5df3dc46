"""The options of `klamm groups ...`. `groups.py` implements the commands."""

from __future__ import annotations

from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands
from .completion import complete_group

groups_app = typer.Typer(help="Manage consumer groups and their committed offsets.", no_args_is_help=True, cls=Commands)


@groups_app.command("list")
def list_groups(
    state: Annotated[
        list[str] | None,
        typer.Option("--state", help="Show only groups in this state, such as Stable or Empty. Can be repeated."),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """List the groups and their states."""
    from . import groups as cli_groups

    states = [cli_groups.parse_state(text) for text in state or ()]
    with client_errors():
        cli_groups.list_all(bootstrap_servers, states, as_json)


@groups_app.command("describe")
def describe_groups(
    groups: Annotated[
        list[str] | None, typer.Argument(help="The groups to show. Default: all.", autocompletion=complete_group)
    ] = None,
    members: Annotated[bool, typer.Option("--members", help="Show the members and their partitions.")] = False,
    state: Annotated[bool, typer.Option("--state", help="Show the state, the coordinator and the assignor.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the committed offsets and the lag of groups."""
    from . import groups as cli_groups

    if members and state:
        raise typer.BadParameter("--members and --state cannot be used together")
    with client_errors():
        view = "members" if members else "state" if state else "offsets"
        cli_groups.describe(bootstrap_servers, groups or None, view, as_json)


@groups_app.command("reset-offsets")
def reset_offsets(
    group: Annotated[str, typer.Argument(autocompletion=complete_group)],
    topic: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            "-t",
            metavar="TOPIC[:P,...]",
            help="A topic, or some of its partitions (orders:0,2). Can be repeated.",
        ),
    ] = None,
    all_topics: Annotated[
        bool, typer.Option("--all-topics", help="All partitions for which the group has committed an offset.")
    ] = False,
    to_earliest: Annotated[bool, typer.Option("--to-earliest", help="Reset to the oldest record.")] = False,
    to_latest: Annotated[
        bool, typer.Option("--to-latest", help="Reset to the end, so that only new records are read.")
    ] = False,
    to_current: Annotated[
        bool, typer.Option("--to-current", help="Keep the committed offset, but move it into the range of the log.")
    ] = False,
    to_offset: Annotated[
        int | None, typer.Option("--to-offset", min=0, metavar="N", help="Reset to this offset.")
    ] = None,
    shift_by: Annotated[
        int | None, typer.Option("--shift-by", metavar="N", help="Move forward by N records, or back if N is negative.")
    ] = None,
    by_duration: Annotated[
        str | None,
        typer.Option("--by-duration", metavar="P1DT2H", help="Reset to this long ago, as an ISO 8601 duration."),
    ] = None,
    to_datetime: Annotated[
        str | None,
        typer.Option(
            "--to-datetime", metavar="TIME", help="Reset to this time: 2026-01-31T12:00:00, or milliseconds since 1970."
        ),
    ] = None,
    execute: Annotated[
        bool, typer.Option("--execute/--dry-run", help="Commit the new offsets. Default: only show them.")
    ] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Change the committed offsets of a group.

    The group must have no members. Without --execute it only shows the new offsets.
    """
    from . import groups as cli_groups

    wanted = {
        "to-earliest": to_earliest or None,
        "to-latest": to_latest or None,
        "to-current": to_current or None,
        "to-offset": to_offset,
        "shift-by": shift_by,
        "by-duration": by_duration,
        "to-datetime": to_datetime,
    }
    reset = cli_groups.parse_reset({name: value for name, value in wanted.items() if value is not None})
    if bool(topic) == all_topics:
        raise typer.BadParameter("use either --topic or --all-topics")
    scope = None if all_topics else cli_groups.parse_scope(topic or [])
    with client_errors():
        cli_groups.reset_offsets(bootstrap_servers, group, scope, reset, execute, as_json)


@groups_app.command("delete-offsets")
def delete_offsets(
    group: Annotated[str, typer.Argument(autocompletion=complete_group)],
    topic: Annotated[
        list[str],
        typer.Option(
            "--topic",
            "-t",
            metavar="TOPIC[:P,...]",
            help="A topic, or some of its partitions (orders:0,2). Can be repeated.",
        ),
    ],
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete the committed offsets of a group for topics.

    No member of the group may be subscribed to them.
    """
    from . import groups as cli_groups

    scope = cli_groups.parse_scope(topic)
    with client_errors():
        cli_groups.delete_offsets(bootstrap_servers, group, scope)


@groups_app.command("delete")
def delete_groups(
    groups: Annotated[list[str], typer.Argument(autocompletion=complete_group)],
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete groups without members, and their offsets."""
    from . import groups as cli_groups

    with client_errors():
        cli_groups.delete(bootstrap_servers, groups)
