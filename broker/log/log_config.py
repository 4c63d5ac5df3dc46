"""The part of a topic's configuration that its logs need. Pure."""

from dataclasses import dataclass
from typing import Final

from ...cluster.topic_config import TopicConfig

_DAY_MS = 24 * 60 * 60 * 1000
_NEVER = 2**62
"""Kafka writes "never" as the largest long. Values close to that mean the same."""


@dataclass(frozen=True, slots=True)
class LogConfig:
    """Sizes and times of one log; None means no limit."""

    segment_bytes: int = 1024 * 1024 * 1024
    segment_ms: int = 7 * _DAY_MS
    segment_index_bytes: int = 10 * 1024 * 1024
    index_interval_bytes: int = 4096
    flush_messages: int | None = None
    syncs_markers: bool = False
    flush_ms: int | None = None
    file_delete_delay_ms: int = 60_000
    compacted: bool = False
    delete_retention_ms: int = _DAY_MS
    min_cleanable_dirty_ratio: float = 0.5
    min_compaction_lag_ms: int = 0
    max_compaction_lag_ms: int | None = None
    # Clients can still read the records below the log start elsewhere, so their retries must be recognized (rule 17).
    keeps_old_producers: bool = False
    is_known: bool = True  # False: the topic's settings are not known yet, so nothing may be deleted

    @classmethod
    def from_topic_config(cls, topic_config: TopicConfig) -> LogConfig:
        """Takes the settings that logs need from those of their topic."""
        max_lag_ms = topic_config.max_compaction_lag_ms
        segment_ms = topic_config.segment_ms
        if topic_config.compacted:  # the active segment is never compacted, so its age is limited
            segment_ms = min(segment_ms, max_lag_ms)
        return cls(
            segment_bytes=topic_config.segment_bytes_max,
            segment_ms=segment_ms,
            segment_index_bytes=topic_config.segment_index_bytes,
            index_interval_bytes=topic_config.index_interval_bytes,
            flush_messages=None if topic_config.flush_messages > _NEVER else topic_config.flush_messages,
            syncs_markers=topic_config.syncs_markers,
            flush_ms=None if topic_config.flush_ms > _NEVER else topic_config.flush_ms,
            file_delete_delay_ms=topic_config.file_delete_delay_ms,
            compacted=topic_config.compacted,
            delete_retention_ms=min(topic_config.delete_retention_ms, _NEVER),
            min_cleanable_dirty_ratio=topic_config.min_cleanable_dirty_ratio,
            min_compaction_lag_ms=topic_config.min_compaction_lag_ms,
            max_compaction_lag_ms=None if max_lag_ms > _NEVER else max_lag_ms,
            keeps_old_producers=topic_config.tiered,
        )


UNKNOWN_CONFIG: Final = LogConfig(is_known=False)
"""For a log that was found at the start, until the metadata have the settings of its topic."""
