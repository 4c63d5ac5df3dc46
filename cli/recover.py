"""`klamm recover`. deploy/node/recover.py does the work."""

import contextlib
from pathlib import Path
from typing import Annotated

import typer

from ..deploy.machine.errors import DeployError, check_operating_system
from ..deploy.machine.layout import CONFIG_FILE, REGISTRY, check_folder
from ..deploy.machine.security_files import first_users
from ..deploy.machine.standing_cluster import StandingCluster, exists, lock, no_cluster
from .folder import FOLDER, Folder


def recover(
    config: Annotated[
        list[Path] | None,
        typer.Option(metavar="FILE", help="The configuration file of a node on this machine. Can be repeated."),
    ] = None,
    report: Annotated[
        list[Path] | None,
        typer.Option(metavar="FILE", help="What --save-report has written on another machine. Can be repeated."),
    ] = None,
    save_report: Annotated[
        str | None,
        typer.Option(metavar="FILE", help="Only save a report of the folders on this machine; - for standard output."),
    ] = None,
    add_scram: Annotated[
        list[str] | None,
        typer.Option(metavar="USER", help="Set a password: SCRAM-SHA-512=[name=admin,password-file=FILE]."),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the plan.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")] = False,
    folder: Folder = FOLDER,
) -> None:
    """Bring back a cluster whose controllers are lost or behind.

    It reads what is left in the folders of controllers and brokers, shows its plan, and asks. Stop all controllers
    first; brokers may keep running. Without --config, it recovers the cluster of `klamm up`. The steps are in
    docs/operations/disaster-recovery.md.
    """
    check_operating_system()
    from ..deploy.node.recover import RecoverOptions, run_recovery  # here, because it imports the servers

    files = config or _node_files(folder)
    if not files:
        raise DeployError(f"{no_cluster(folder)}. For any other node on this machine, name its file with --config")
    is_standing = not config and exists(folder)
    has_passwords = is_standing and StandingCluster.load(folder).layout.is_secure
    options = RecoverOptions(
        config_files=files,
        reports=report or (),
        save_report=save_report,
        users=add_scram or (),
        users_if_lost=first_users(folder) if has_passwords else (),
        dry_run=dry_run,
        is_confirmed=yes,
    )
    with lock(folder) if is_standing else contextlib.nullcontext():
        raise typer.Exit(run_recovery(options))


def _node_files(folder: Path) -> list[Path]:
    """Returns the files of the brokers and controllers of a local cluster.

    A schema registry has a file of the same name.
    """
    check_folder(folder)
    return sorted(file for file in folder.glob(f"*/{CONFIG_FILE}") if not file.parent.name.startswith(f"{REGISTRY}-"))
