"""Remembers in the folder of a cluster whether its controllers must form a new quorum.

If the data folder of a controller is empty, the controller assumes that its data was lost, and does not vote unless it
is told that the quorum is new. `klamm up` tells it this until the quorum has formed once, and never again. A controller
that loses its data later can only return with `klamm controller readmit N`.

    quorum-id       the name of the quorum; controllers refuse messages from other quorums
    quorum-formed   exists once all controllers have been ready
"""

import os
from pathlib import Path
from typing import Final

from ...base.operating_system import sync_fully
from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from .paths import path_exists

_ID_FILE: Final = "quorum-id"
_FORMED_FILE: Final = "quorum-formed"
QUORUM_FILES: Final = (_ID_FILE, _FORMED_FILE)


def load_or_draw_quorum_id(folder: Path) -> str:
    """Returns the name of the quorum. It is created at the first call."""
    path = folder / _ID_FILE
    if not path_exists(path):
        folder.mkdir(parents=True, exist_ok=True)
        write_atomically(path, os.urandom(16).hex())
    return read_text(path, KafkaConfigurationError).strip()


def is_formed(folder: Path) -> bool:
    """Returns True after `mark_formed`: a controller without data has then lost it, and is not new."""
    return path_exists(folder / _FORMED_FILE)


def mark_formed(folder: Path) -> None:
    """Records that all controllers have been ready."""
    (folder / _FORMED_FILE).touch()


def write_atomically(path: Path, text: str) -> None:
    """Replaces a file atomically, so that a full disk or a power failure cannot leave an empty one."""
    written = path.with_name(f"{path.name}.new")
    with written.open("w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        sync_fully(file.fileno())
    written.replace(path)
