"""Tells a missing file from one that cannot be reached."""

from pathlib import Path


def path_exists(path: Path) -> bool:
    """Returns False only if the file is certainly missing.

    Since Python 3.14, `Path.exists` returns False after any error. A cluster on a failing disk would then look new.

    :raises OSError: the system cannot tell, for example because a permission is missing
    """
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
