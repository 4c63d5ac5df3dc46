"""What a folder looks like, to prove that nobody has changed anything in it."""

from collections.abc import Callable
from pathlib import Path


def folder_state(folder: Path, skips: Callable[[str], object] = lambda _: False) -> dict[str, tuple[int, int, bytes]]:
    """Returns inode, time of the last change and content of the folder, and of everything in it.

    `skips` is asked for each name in the folder itself.
    """
    entries = [entry for entry in folder.glob("*") if not skips(entry.name)]
    return {
        str(path.relative_to(folder)): (
            path.lstat().st_ino,
            path.lstat().st_mtime_ns,
            path.read_bytes() if path.is_file() else b"",
        )
        for path in (folder, *sorted([*entries, *(path for entry in entries for path in entry.rglob("*"))]))
        if path.exists()
    }
