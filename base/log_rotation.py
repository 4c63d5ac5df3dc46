"""Keeps the log file of a node of `klamm up` small. No other process stays behind that could do it.

The file is the node's stderr, so it also gets crashes and the messages of libraries in C, and all workers of the node
share it. `logging.handlers.RotatingFileHandler` handles neither.
"""

import logging
import os
import sys
from contextlib import suppress
from typing import Final, TextIO, override

from .operating_system import lock_file

ROTATED_LOG_VARIABLE: Final = "KLAMM_ROTATED_LOG"
"""The starter sets it to the path of the file that it has opened as stderr, relative to the node's working folder."""
OLDER_LOG_SUFFIX: Final = ".1"
LOG_BYTES_MAX: Final = 10_000_000
_STDERR_DESCRIPTOR: Final = 2


def stderr_handler() -> logging.StreamHandler[TextIO]:
    """Returns a handler for stderr, which rotates the file if the starter has asked for that."""
    path = os.environ.get(ROTATED_LOG_VARIABLE)
    # A child with another stderr inherits the variable too.
    if path and (_is_stderr(path) or _is_stderr(path + OLDER_LOG_SUFFIX)):
        return _RotatingHandler(path)
    return logging.StreamHandler(sys.stderr)


class _RotatingHandler(logging.StreamHandler[TextIO]):
    """Renames a full file, which replaces the older one, and goes on in a new file."""

    def __init__(self, path: str) -> None:
        super().__init__(sys.stderr)
        self._path = path

    @override
    def emit(self, record: logging.LogRecord) -> None:
        with suppress(OSError):  # the line goes into the full file, and the next one tries again
            if os.fstat(_STDERR_DESCRIPTOR).st_size >= LOG_BYTES_MAX:
                self._rotate()
        super().emit(record)

    def _rotate(self) -> None:
        with open(self._path, "ab") as current:
            # Without the lock, two workers could both find the full file, and the second would rename the new one.
            lock_file(current.fileno())
            if _is_stderr(self._path):
                os.replace(self._path, self._path + OLDER_LOG_SUFFIX)
        with open(self._path, "ab") as new:
            os.dup2(new.fileno(), _STDERR_DESCRIPTOR)


def _is_stderr(path: str) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(_STDERR_DESCRIPTOR))
    except OSError:
        return False
