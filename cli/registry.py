"""`klamm registry`: runs the schema registry. Like `klamm node start`, it replaces this process with the server."""

from pathlib import Path
from typing import Annotated, Final

import typer

from .node import Level, LogLevel, become
from .terminal.output import PROFILE, Servers, client_errors, servers_of

_PORT: Final = 8081


def registry(
    context: typer.Context,
    bootstrap_servers: Servers = None,
    config: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="A properties file. `klamm node sample registry` prints one."),
    ] = None,
    port: Annotated[
        int | None,
        typer.Option(
            min=0,
            max=65535,
            help=f"The port at 127.0.0.1; 0: any free one. Default: {_PORT}, or the file's.",
        ),
    ] = None,
    log_level: Level = LogLevel.INFO,
) -> None:
    """Run a schema registry in the foreground.

    It serves Confluent's API, and keeps the schemas in a topic. It uses the cluster that the file names, or else the
    one that other commands use. The log, the signals and the exit codes are those of `klamm node start`.
    """
    keys = _keys_in(config) if config is not None else set()
    arguments = [f"--log-level={log_level}"]
    if port is not None:
        if "listeners" in keys:
            raise typer.BadParameter(f"{config} has `listeners`; change the port there, and leave out --port")
        arguments.append(f"--set=listeners=http://127.0.0.1:{port}")
    if "bootstrap_servers" in keys:
        if bootstrap_servers is not None or context.meta.get(PROFILE) is not None:
            raise typer.BadParameter(f"{config} names a cluster; leave out --bootstrap-servers and --profile")
    elif servers := servers_of(context, bootstrap_servers):  # this also passes the login on through the environment
        arguments.append(f"--set=bootstrap.servers={servers}")
    become("klamm.registry", *arguments, *([] if config is None else ["--", str(config)]))


def _keys_in(config: Path) -> set[str]:
    from ..registry.settings import keys_in_file

    with client_errors():
        return keys_in_file(config)
