"""Lets a test check that a folder was left exactly as it was."""

from pathlib import Path


def contents_of(folder: Path) -> dict[Path, bytes]:
    """Returns the bytes of every file in a folder and its subfolders."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
