"""Settings of the log manager and its background work."""

from dataclasses import dataclass
from typing import Final

from ..upkeep.compaction.cleaner_config import LogCleanerConfig

SET_ASIDE_BYTES_MAX: Final = 10 << 30


@dataclass(frozen=True, slots=True)
class LogManagerConfig:
    """How often the background work is done, and how many files may be open."""

    checkpoint_interval_ms: int = 5_000
    retention_check_interval_ms: int = 300_000
    producer_id_expiration_ms: int = 86_400_000
    producer_id_expiration_check_interval_ms: int = 600_000
    scrub_bytes_per_second: int = 4 << 20  # 0: no scrub
    scrub_interval_ms: int = 86_400_000
    recovery_threads: int = 4
    open_segments_max: int | None = None  # None: half of what the process may have open
    reserved_bytes: int | None = None  # None: see disk_gauge.py
    set_aside_bytes_max: int = SET_ASIDE_BYTES_MAX
    cleaner: LogCleanerConfig = LogCleanerConfig()  # frozen
