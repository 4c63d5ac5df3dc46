"""The options of `klamm users ...`. `users.py` implements the commands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands

users_app = typer.Typer(help="Manage the users that can log in with a password.", no_args_is_help=True, cls=Commands)

Mechanism = Annotated[
    str | None, typer.Option("--mechanism", help="SCRAM-SHA-512 or SCRAM-SHA-256, as the client's sasl.mechanism.")
]


@users_app.command("list")
def list_users(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the users."""
    from . import users as cli_users

    with client_errors():
        cli_users.list_all(bootstrap_servers, as_json)


@users_app.command("set")
def set_password(
    name: str,
    mechanism: Mechanism = None,
    iterations: Annotated[
        int, typer.Option("--iterations", min=4096, max=16384, help="More make a password harder to guess.")
    ] = 4096,
    password_file: Annotated[
        Path | None,
        typer.Option(
            "--password-file",
            exists=True,
            dir_okay=False,
            readable=True,
            help="Read the password from the first line of this file. Default: ask for it, or read standard input.",
        ),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Create a user, or give it a new password.

    The new password counts for all mechanisms that the user has. With --mechanism, only for this one.

    A password is never an option, because everybody on a machine can read its command lines.
    """
    from . import users as cli_users

    with client_errors():
        password = cli_users.read_password(name, password_file)
        cli_users.set_password(bootstrap_servers, name, password, mechanism, iterations)


@users_app.command("delete")
def delete_user(name: str, mechanism: Mechanism = None, bootstrap_servers: BootstrapServers = None) -> None:
    """Delete a user, or with --mechanism only one way to log in.

    Its ACLs stay: remove them with `klamm acls remove`.
    """
    from . import users as cli_users

    with client_errors():
        cli_users.delete(bootstrap_servers, name, mechanism)
