"""Keeps folders with passwords, keys and records out of the git repository in which a command was run."""

from collections.abc import Collection
from pathlib import Path
from typing import Final

_FILE: Final = ".gitignore"
_CONTENT: Final = b"# Written by klamm: this folder may have passwords and keys.\n*\n"


def ignore_in_git(folder: Path, own_names: Collection[str] = ()) -> None:
    """Writes a .gitignore, unless the folder contains other files than these. Such a folder may belong to a project."""
    if all(path.name in own_names for path in folder.iterdir()):
        (folder / _FILE).touch(0o600)
        (folder / _FILE).write_bytes(_CONTENT)


def remove_git_ignore(folder: Path) -> None:
    """Removes the file that `ignore_in_git` has written, if the folder has it."""
    path = folder / _FILE
    if path.is_file() and path.read_bytes() == _CONTENT:
        path.unlink()
