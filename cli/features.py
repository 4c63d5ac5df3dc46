"""`klamm features ...`: the version of the metadata."""

from typing import Annotated

import typer

from ..client.structs import UpgradeType
from .commands import command_group
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    confirm,
    connected_admin,
    print_json,
    print_table,
    say,
)

commands = command_group()


@commands.command("describe")
@client_errors()
def describe(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """Show the level of metadata.version, and the newest one."""
    with connected_admin(bootstrap_servers) as admin:
        cluster = admin.describe_cluster()
    now = cluster.metadata_version
    newest = cluster.metadata_version_max
    columns = ("feature", "finalized", "newest")
    rows = [("metadata.version", now, newest)]
    if as_json:
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
        return
    print_table(columns, rows)
    if now < newest:
        say("After all nodes have the new version of Klamm, and it works well, run: klamm features upgrade")


@commands.command("upgrade")
@client_errors()
def upgrade(
    metadata_version: Annotated[
        int | None, typer.Option("--metadata-version", min=1, help="Default: the newest one.")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether it is possible.")] = False,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Raise the version of the metadata after an upgrade.

    This enables the new features. It cannot be undone, and nodes with the old version of Klamm can no longer join.
    """
    with connected_admin(bootstrap_servers) as admin:
        cluster = admin.describe_cluster()
        wanted = cluster.metadata_version_max if metadata_version is None else metadata_version
        if wanted > cluster.metadata_version and not dry_run:
            consequence = "This cannot be undone, and nodes with the old version of Klamm can no longer join."
            confirm(f"Raise metadata.version to {wanted}", bootstrap_servers, yes=yes, details=[consequence])
        admin.update_features(wanted, validate_only=dry_run)
    if wanted == cluster.metadata_version:
        say(f"Nothing was changed, because metadata.version is already {wanted}.")
        say("If you expected a higher one, check with `klamm status` that all nodes run the new version of Klamm.")
    else:
        say(f"metadata.version can be raised to {wanted}." if dry_run else f"metadata.version is {wanted} now.")


@commands.command("downgrade")
@client_errors()
def downgrade(
    metadata_version: Annotated[int, typer.Option("--metadata-version", min=1, help="The lower version.")],
    unsafe: Annotated[
        bool, typer.Option("--unsafe", help="Also if metadata would be lost. No version of Klamm can do this yet.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether it is possible.")] = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Lower the version of the metadata, if nothing is lost.

    As with kafka-features, that is possible only between versions with the same format of the metadata. So far there
    are no such versions, so the controllers refuse.
    """
    kind = UpgradeType.UNSAFE_DOWNGRADE if unsafe else UpgradeType.SAFE_DOWNGRADE
    with connected_admin(bootstrap_servers) as admin:
        admin.update_features(metadata_version, validate_only=dry_run, upgrade_type=kind)
    is_now = f"metadata.version is {metadata_version} now."
    say(f"metadata.version can be lowered to {metadata_version}." if dry_run else is_now)
