"""Finds the log directories that are full, nearly full or have failed."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from ...base.units import size_text
from ...cluster.topic_config import TopicConfig
from ...cluster.topic_names import is_internal_topic
from ...node.problems import LARGEST_TOPICS, MESSAGE_LENGTH_MAX, Finding
from ...proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL
from ...proto.problems_pb2 import ProblemKind
from ..log.disks.log_dirs import LogDirs
from ..log.folder.manager import LogManager
from ..log.upkeep.compaction.log_cleaner import lacking_space
from ..log.upkeep.deleted_front import bytes_on_disk

_REASON_LENGTH_MAX: Final = 150
_DISK_PROBLEMS: Final = (
    (DISK_FULL, ProblemKind.DISK_IS_FULL, "is full, so clients cannot write to its replicas."),
    (DISK_NEARLY_FULL, ProblemKind.DISK_FILLS_UP, "has only about a tenth of its space left, or less."),
)
_MAKE_SPACE: Final = "Enlarge it, move replicas away, or delete topics."
_TRIM: Final = (
    "`klamm topics trim TOPIC --offset end` deletes all records at once, and `--timestamp=-1h` the older ones."
)
_OF_PLAIN: Final = f"{_TRIM} Then give the topic a retention that fits the disk."
_OF_JOBS: Final = f"Retention keeps unfinished jobs, so run their workers, or give them up: {_TRIM}"
_OF_COMPACTED: Final = (
    "A full disk is compacted at once. If it stays full for a minute, give up old keys with `klamm topics alter TOPIC "
    "--config cleanup.policy=compact,delete --config retention.ms=-1` and `klamm topics trim TOPIC --offset OFFSET`."
)
_OF_TIERED: Final = "`klamm topics alter TOPIC --config local.retention.ms=1s` drops what the bucket has."
_TOPICS_NAMED_MAX: Final = 3


def check_log_dirs(log_dirs: LogDirs, config_of: Callable[[str], TopicConfig]) -> Iterator[Finding]:
    """Finds at most one problem of each kind, which names all directories that have it."""
    for state, kind, consequence in _DISK_PROBLEMS:
        if affected := [log_dir for log_dir in log_dirs.working if log_dir.disk.gauge.state == state]:
            folders = " and of ".join(log_dir.folder for log_dir in affected)
            message = f"The disk of {folders} {consequence} {_MAKE_SPACE}"
            logs = (log for log_dir in affected for log in log_dir.logs.values())
            if needed_bytes := max(map(lacking_space, logs), default=0):
                message += f" Compaction needs {size_text(needed_bytes)} of free space."
            yield Finding(kind, _with_advice(message, affected, config_of))
    failures = log_dirs.failures
    if failures and log_dirs.has_several:
        reasons = "; ".join(f"{path} has failed ({reason[:_REASON_LENGTH_MAX]})" for path, reason in failures.items())
        yield Finding(
            ProblemKind.LOG_DIR_FAILED,
            f"The log directory {reasons}. Its replicas are offline; the others go on. Repair or replace the disk, "
            "or take it out of log.dirs, and restart the broker.",
        )


def _with_advice(message: str, log_dirs: Iterable[LogManager], config_of: Callable[[str], TopicConfig]) -> str:
    """Adds what helps with the largest topics, and their names, as far as they fit.

    Sizes are left out, because each new text is sent to the controllers.
    """
    sizes: Counter[str] = Counter()
    for log_dir in log_dirs:
        for log in log_dir.logs.values():
            sizes[log.topic_partition.topic] += bytes_on_disk(log)
    names = [name for name, size_bytes in sizes.most_common(_TOPICS_NAMED_MAX) if size_bytes]
    for count in range(len(names), 0, -1):
        large = [name for name in names[:count] if not is_internal_topic(name) and 10 * sizes[name] >= sizes[names[0]]]
        advice = dict.fromkeys(_advice_for(config_of(name)) for name in large)
        longer = f"{' '.join((message, *advice))}{LARGEST_TOPICS}{', '.join(names[:count])}."
        if len(longer) <= MESSAGE_LENGTH_MAX:
            return longer
    return message


def _advice_for(config: TopicConfig) -> str:
    if config.tiered:
        return _OF_TIERED
    if config.compacted:
        return _OF_COMPACTED
    return _OF_JOBS if config.klamm_keeps_jobs else _OF_PLAIN
