"""The options of `klamm features ...`. `features.py` implements the commands."""

from __future__ import annotations

from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands

features_app = typer.Typer(help="Show and change the version of the metadata.", no_args_is_help=True, cls=Commands)


@features_app.command("describe")
def describe(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """Show the version of the metadata, and the newest one."""
    from . import features as cli_features

    with client_errors():
        cli_features.describe(bootstrap_servers, as_json)


@features_app.command("upgrade")
def upgrade(
    metadata_version: Annotated[
        int | None, typer.Option("--metadata-version", min=1, help="Default: the newest one.")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether it is possible.")] = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Raise the version of the metadata after an upgrade.

    This switches on what is new. The version of Klamm from before the upgrade can then not take part any more. So far,
    no downgrade can take this back.
    """
    from . import features as cli_features

    with client_errors():
        cli_features.upgrade(bootstrap_servers, metadata_version, dry_run)


@features_app.command("downgrade")
def downgrade(
    metadata_version: Annotated[int, typer.Option("--metadata-version", min=1, help="The lower version.")],
    unsafe: Annotated[
        bool, typer.Option("--unsafe", help="Also if metadata would be lost. No version of Klamm can do this yet.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether it is possible.")] = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Lower the version of the metadata, if nothing is lost.

    As with kafka-features, that is possible only between versions with the same format of the metadata. So far, each
    version has changed it, so the controllers refuse.
    """
    from . import features as cli_features

    with client_errors():
        cli_features.downgrade(bootstrap_servers, metadata_version, unsafe, dry_run)
