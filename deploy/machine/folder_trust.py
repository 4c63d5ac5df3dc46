"""Refuses a cluster's folder that somebody else may have prepared.

Nodes run with the permissions of their user, and follow the settings and links in the folder. With those, a stranger
could have them show or overwrite any file of that user.
"""

import os
import stat
import sys
import zlib
from collections.abc import Collection
from pathlib import Path

from .errors import ClusterStateError


def check_owner(folder: Path) -> None:
    """Checks that no other user can change the folder.

    :raises ClusterStateError: the folder exists, and another user owns it or may write to it
    """
    if sys.platform == "win32" or not folder.is_dir():
        return
    status = folder.stat()
    is_shared = status.st_mode & stat.S_IWOTH or (status.st_mode & stat.S_IWGRP and not _is_own_group(status.st_gid))
    if status.st_uid != os.geteuid() or is_shared:
        raise ClusterStateError(
            f"{folder} belongs to another user, or others may write to it, so they could make a cluster there read "
            "or overwrite your files; make it yours and run `chmod go-w` on it, or choose a folder in your home "
            "directory: `export KLAMM_FOLDER=~/klamm-cluster`. On WSL's Windows drives (/mnt/c), only the latter works"
        )


def folder_id(folder: Path) -> str:
    """Returns a name for this folder that a copy, a clone or an unpacked archive does not share."""
    return f"{folder.stat().st_ino}-{zlib.crc32(os.fsencode(folder.resolve())):08x}"


def links_out_of(folder: Path, patterns: Collection[str]) -> list[str]:
    """Describes the links that lead out of the folder, among the paths that match and all below them."""
    inside = folder.resolve()
    tops = [path for path in folder.iterdir() if any(map(path.match, patterns))]
    paths = [*tops, *(path for top in tops if not top.is_symlink() for path in top.rglob("*"))]
    targets = {path: Path(os.path.realpath(path)) for path in paths if path.is_symlink()}
    return [f"{path} is a link to {to}" for path, to in sorted(targets.items()) if not to.is_relative_to(inside)]


def _is_own_group(group_id: int) -> bool:
    """Returns True for a group with only this user.

    Many systems give each user one, and let it write to new folders.
    """
    if sys.platform == "win32":
        return False
    import grp  # imported here, because Windows lacks these modules
    import pwd

    try:
        group = grp.getgrgid(group_id)
        user = pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return False
    return group.gr_name == user and set(group.gr_mem) <= {user}
