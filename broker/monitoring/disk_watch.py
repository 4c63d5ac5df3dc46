"""Finds the log directories that are full, nearly full or have failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from ...cluster.problems import LARGEST_TOPICS, MESSAGE_LENGTH_MAX, Finding
from ...proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL
from ...proto.problems_pb2 import ProblemKind
from ..log.disks.log_dirs import LogDirs
from ..log.folder.manager import LogManager

_REASON_LENGTH_MAX: Final = 150
_DISK_PROBLEMS: Final = (
    (DISK_FULL, ProblemKind.DISK_IS_FULL, "is full, so clients cannot write to its replicas."),
    (DISK_NEARLY_FULL, ProblemKind.DISK_FILLS_UP, "has only about a tenth of its space left, or less."),
)
_MAKE_SPACE: Final = (
    "Enlarge it, move replicas away, delete topics, or delete their older records with `klamm topics alter TOPIC "
    "--config retention.ms=7d`."
)
_TOPICS_NAMED_MAX: Final = 3


def check_log_dirs(log_dirs: LogDirs) -> Iterator[Finding]:
    """Finds at most one problem of each kind, which names all directories that have it."""
    for state, kind, consequence in _DISK_PROBLEMS:
        if affected := [log_dir for log_dir in log_dirs.working if log_dir.disk.gauge.state == state]:
            folders = " and of ".join(log_dir.folder for log_dir in affected)
            yield Finding(kind, _with_largest_topics(f"The disk of {folders} {consequence} {_MAKE_SPACE}", affected))
    failures = log_dirs.failures
    if failures and log_dirs.has_several:
        reasons = "; ".join(f"{path} has failed ({reason[:_REASON_LENGTH_MAX]})" for path, reason in failures.items())
        yield Finding(
            ProblemKind.LOG_DIR_FAILED,
            f"The log directory {reasons}. Its replicas are offline; the others go on. Repair or replace the disk, "
            "or take it out of log.dirs, and restart the broker.",
        )


def _with_largest_topics(message: str, log_dirs: Iterable[LogManager]) -> str:
    """Adds as many names as fit. Sizes are left out, because each new text is sent to the controllers."""
    sizes: Counter[str] = Counter()
    for log_dir in log_dirs:
        for log in log_dir.logs.values():
            sizes[log.topic_partition.topic] += log.size_bytes
    names = [name for name, size_bytes in sizes.most_common(_TOPICS_NAMED_MAX) if size_bytes]
    for count in range(len(names), 0, -1):
        longer = f"{message}{LARGEST_TOPICS}{', '.join(names[:count])}."
        if len(longer) <= MESSAGE_LENGTH_MAX:
            return longer
    return message
