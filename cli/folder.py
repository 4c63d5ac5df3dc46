"""The folder of the cluster that `klamm up` starts on this machine, and how other commands find that cluster."""

from __future__ import annotations

import errno
import os
import shlex
from pathlib import Path
from typing import Annotated, Final

import typer

from ..client.security import FILE_VARIABLE
from ..deploy.machine.client_settings import settings_path
from ..deploy.machine.errors import ClusterStateError
from ..deploy.machine.node_process import ProcessState
from ..deploy.machine.security_files import ADMIN
from ..deploy.machine.standing_cluster import FOLDER_VARIABLE, StandingCluster, default_folder, exists


def _no_file(folder: Path) -> Path:
    """Returns the folder.

    :raises NotADirectoryError: it is a file
    """
    if folder.exists() and not folder.is_dir():
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(folder))
    return folder


FOLDER: Final = default_folder()
"""Commands without the option --folder use it too, so that all commands mean the same cluster."""
Folder = Annotated[
    Path,
    typer.Option(
        callback=_no_file,
        envvar=FOLDER_VARIABLE,
        help="The folder of the cluster, with its configuration, logs and data.",
    ),
]


def option_for(folder: Path) -> str:
    """Returns the --folder option that a suggested command needs to reach the same cluster."""
    return "" if folder == FOLDER else f" --folder {shlex.quote(str(folder))}"


def bootstrap_servers_here() -> str | None:
    """Returns the gRPC addresses of the cluster in the current folder, or None if there is no cluster.

    If clients must log in there, the command will do so as the super user.

    :raises ClusterStateError: its state cannot be read, or it is not running (another cluster may use its ports then)
    """
    if not exists(FOLDER):
        return None
    cluster = StandingCluster.load(FOLDER)
    states = cluster.states()
    if all(states[spec.name] is ProcessState.DOWN for spec in cluster.layout.brokers):
        raise ClusterStateError(
            f"the cluster in {FOLDER} is not running; start it with `klamm up`, or choose another one with "
            "--bootstrap-servers"
        )
    if cluster.layout.is_secure:  # a user's own choice comes first
        os.environ.setdefault(FILE_VARIABLE, str(settings_path(cluster.layout.folder, "klamm", ADMIN)))
    return cluster.layout.bootstrap_servers
