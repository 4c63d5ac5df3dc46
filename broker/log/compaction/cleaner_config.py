"""The `log.cleaner.*` settings of a broker, as in Kafka: whether it compacts logs, and how fast."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from ....cluster.settings.node_config import ConfigValues, NodeConfigKey, parse_bool, parse_int
from .offset_map import BYTES_PER_KEY

_MEBIBYTE: Final = 1024 * 1024


def _parse_rate(text: str) -> float:
    try:
        rate = float(text)
    except ValueError:
        rate = -1.0
    if not rate >= 1:
        raise ValueError("must be a number of bytes per second, at least 1")
    return rate


_ENABLE = NodeConfigKey(
    "log.cleaner.enable",
    parse_bool,
    True,
    "Whether the broker compacts topics with cleanup.policy=compact. If not, they grow without limit.",
)
_BACKOFF_MS = NodeConfigKey(
    "log.cleaner.backoff.ms",
    parse_int(minimum=1),
    15_000,
    "How long the log cleaner waits before it looks again, when no log needs compaction.",
)
_DEDUPE_BUFFER_SIZE = NodeConfigKey(
    "log.cleaner.dedupe.buffer.size",
    parse_int(minimum=_MEBIBYTE),
    128 * _MEBIBYTE,
    f"The memory for the keys of one compaction run. Each key takes {BYTES_PER_KEY} bytes; a log with more keys is "
    "compacted in several runs.",
)
_IO_RATE = NodeConfigKey(
    "log.cleaner.io.max.bytes.per.second",
    _parse_rate,
    float("inf"),
    "The limit on the bytes that compaction reads and writes in a second, taken together.",
)

CLEANER_KEYS: Final[tuple[NodeConfigKey[Any], ...]] = (_ENABLE, _BACKOFF_MS, _DEDUPE_BUFFER_SIZE, _IO_RATE)


@dataclass(frozen=True, slots=True)
class LogCleanerConfig:
    """The settings as typed values, with the same defaults as the keys."""

    enable: bool = True
    backoff_ms: int = 15_000
    dedupe_buffer_size: int = 128 * _MEBIBYTE
    io_max_bytes_per_second: float = float("inf")

    @classmethod
    def from_values(cls, values: ConfigValues) -> LogCleanerConfig:
        """From a definition that has `CLEANER_KEYS`."""
        return cls(
            enable=values[_ENABLE],
            backoff_ms=values[_BACKOFF_MS],
            dedupe_buffer_size=values[_DEDUPE_BUFFER_SIZE],
            io_max_bytes_per_second=values[_IO_RATE],
        )
