"""The `log.cleaner.*` settings of a broker, as in Kafka: whether it compacts logs, and how fast."""

from dataclasses import dataclass
from typing import Final

from .....cluster.config_key import parse_bool, parse_int
from .....node.settings.setting import setting
from .offset_map import BYTES_PER_KEY

_MEBIBYTE: Final = 1024 * 1024
DEDUPE_BUFFER_BYTES: Final = 128 * _MEBIBYTE


def _parse_rate(text: str) -> float:
    try:
        rate = float(text)
    except ValueError:
        rate = -1.0
    if not rate >= 1:
        raise ValueError("must be a number of bytes per second, at least 1")
    return rate


@dataclass(frozen=True, slots=True)
class LogCleanerConfig:
    """The settings of compaction."""

    enable: bool = setting(
        "log.cleaner.enable",
        True,
        parse_bool,
        "Whether the broker compacts topics with cleanup.policy=compact. If not, they grow without limit.",
    )
    backoff_ms: int = setting(
        "log.cleaner.backoff.ms",
        15_000,
        parse_int(minimum=0),
        "How long the log cleaner waits before it looks again, when no log needs compaction. 0 counts as 100, so that "
        "an idle cleaner does not keep a core busy.",
        convert=lambda backoff_ms: backoff_ms or 100,
    )
    dedupe_buffer_size: int = setting(
        "log.cleaner.dedupe.buffer.size",
        DEDUPE_BUFFER_BYTES,
        parse_int(minimum=_MEBIBYTE),
        f"The memory for the keys of one compaction run. Each key takes {BYTES_PER_KEY} bytes; a log with more keys "
        "is compacted in several runs. A [memory limit](../security/memory.md#run-with-a-memory-limit) may reduce the "
        "default.",
    )
    io_max_bytes_per_second: float = setting(
        "log.cleaner.io.max.bytes.per.second",
        float("inf"),
        _parse_rate,
        "The limit on the bytes that compaction reads and writes in a second, taken together.",
    )
    tombstone_hold_ms: int = setting(
        "log.cleaner.tombstone.hold.ms",
        30 * 86_400_000,
        parse_int(minimum=0),
        "For how long after its last commit a group or a queue keeps the tombstones that it has not read. With 0, they "
        "go after `delete.retention.ms`, as in Kafka. Test clusters have 0.",
    )
