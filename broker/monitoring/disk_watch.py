"""Finds the log directories that are full, nearly full or have failed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from ...cluster.problems import Finding
from ...proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL
from ...proto.problems_pb2 import ProblemKind
from ..log.disks.log_dirs import LogDirs

_REASON_LENGTH_MAX: Final = 150
_DISK_PROBLEMS: Final = (
    (DISK_FULL, ProblemKind.DISK_IS_FULL, "is full, so clients cannot write to its replicas."),
    (DISK_NEARLY_FULL, ProblemKind.DISK_FILLS_UP, "has only about a tenth of its space left, or less."),
)
_MAKE_SPACE: Final = "Enlarge it, move replicas away, delete topics, or shorten their retention."


def check_log_dirs(log_dirs: LogDirs) -> Iterator[Finding]:
    """Finds at most one problem of each kind, which names all directories that have it."""
    for state, kind, consequence in _DISK_PROBLEMS:
        if folders := [log_dir.folder for log_dir in log_dirs.working if log_dir.disk.gauge.state == state]:
            yield Finding(kind, f"The disk of {' and of '.join(folders)} {consequence} {_MAKE_SPACE}")
    failures = log_dirs.failures
    if failures and log_dirs.has_several:
        reasons = "; ".join(f"{path} has failed ({reason[:_REASON_LENGTH_MAX]})" for path, reason in failures.items())
        yield Finding(
            ProblemKind.LOG_DIR_FAILED,
            f"The log directory {reasons}. Its replicas are offline; the others go on. Repair or replace the disk, "
            "or take it out of log.dirs, and restart the broker.",
        )
