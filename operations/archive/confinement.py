"""Keeps a backup and a restore inside the directory of the backup.

Someone who can write to that directory must not be able to trick either command into reading or writing other files of
the user who runs it. So names from the manifest are single plain names, and the directory has no links.
"""

import os
import re
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from ...proto.errors import KafkaConfigurationError

_FOLDER_NAME: Final = re.compile(r"(?!\.\.?$)[A-Za-z0-9._-]+")
_FILE_NAME: Final = re.compile(r"[0-9]+\.log")
_JUNCTION: Final = 0xA0000003
"""The reparse tag of a link to a directory on Windows, which does not count as a symbolic link."""


def check_names(folder: str, files: Iterable[str]) -> None:
    """Checks the names of a topic's folder and files.

    :raises ValueError: no backup gives this name to the folder of a topic, or to a file of records
    """
    for name, form in ((folder, _FOLDER_NAME), *((file, _FILE_NAME) for file in files)):
        if not form.fullmatch(name):
            raise ValueError(f"{name!r} is not the name of one of its files")


def check_plain(*paths: Path) -> None:
    """Checks that the paths are ordinary files or directories.

    :raises KafkaConfigurationError: one of them is a link, a pipe or a device. They need not exist.
    """
    for path in paths:
        try:
            status = path.lstat()
        except OSError:  # whoever opens it gets the same error
            continue
        is_plain = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
        if not is_plain or getattr(status, "st_reparse_tag", 0) == _JUNCTION:
            raise KafkaConfigurationError(
                f"{path} is a link or a special file, and a backup has none; put the file or directory itself there"
            )


def check_tree(folder: Path) -> None:
    """Applies `check_plain` to a directory and everything in it."""
    check_plain(folder)
    for parent, folders, files in os.walk(folder):
        check_plain(*(Path(parent, name) for name in (*folders, *files)))
