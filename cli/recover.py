"""`klamm recover`. The work needs the code of the servers, so another process does it (deploy/node/recover.py)."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from pathlib import Path
from typing import Annotated

import typer

from ..deploy.machine.errors import DeployError, check_operating_system
from ..deploy.machine.layout import CONFIG_FILE, REGISTRY, check_folder
from ..deploy.machine.security_files import first_user_options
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
    first; brokers may keep running. Without --config, it recovers the cluster of `klamm up`. See "Lost controllers" in
    docs/operations/troubleshooting.md.
    """
    check_operating_system()
    files = config or _node_files(folder)
    if not files:
        raise DeployError(f"{no_cluster(folder)}, or name the file of a node on this machine with --config")
    options = [
        *(f"--config={file}" for file in files),
        *(f"--report={file}" for file in report or ()),
        *(f"--add-scram={user}" for user in add_scram or ()),
        *([] if save_report is None else [f"--save-report={save_report}"]),
        *(["--dry-run"] if dry_run else []),
        *(["--yes"] if yes else []),
    ]
    is_standing = not config and exists(folder)
    if is_standing and StandingCluster.load(folder).layout.is_secure:  # its folder has the passwords of its two users
        options += [option.replace("--add-scram", "--if-users-lost", 1) for option in first_user_options(folder)]
    with lock(folder) if is_standing else contextlib.nullcontext():
        done = subprocess.run([sys.executable, "-P", "-m", "klamm.deploy.node.recover", *options], check=False)
    if done.returncode:
        raise typer.Exit(2 if done.returncode == 2 else 1)


def _node_files(folder: Path) -> list[Path]:
    """Returns the files of the brokers and controllers of a local cluster.

    A schema registry has a file of the same name.
    """
    check_folder(folder)
    return sorted(file for file in folder.glob(f"*/{CONFIG_FILE}") if not file.parent.name.startswith(f"{REGISTRY}-"))
