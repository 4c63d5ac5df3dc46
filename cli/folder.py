"""The folder of the cluster that `klamm up` starts on this machine, and the option that names it."""

import errno
import os
from pathlib import Path
from typing import Annotated, Final

import typer

from ..deploy.machine.standing_cluster import FOLDER_VARIABLE, default_folder


def _no_file(folder: Path | None) -> Path | None:
    """Returns the folder.

    :raises NotADirectoryError: it is a file
    """
    if folder is not None and folder.exists() and not folder.is_dir():
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(folder))
    return folder


FOLDER: Final = default_folder()
Folder = Annotated[
    Path,
    typer.Option(
        callback=_no_file,
        envvar=FOLDER_VARIABLE,
        help="The folder of the cluster, with its configuration, logs and data.",
    ),
]
"""For commands that act only on the nodes of a folder."""
NamedFolder = Annotated[
    Path | None,
    typer.Option(callback=_no_file, help="The folder of a local cluster. Default: the cluster of other commands."),
]
"""For commands that choose their cluster as `chosen_cluster.py` says."""
