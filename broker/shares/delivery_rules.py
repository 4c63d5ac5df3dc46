"""The settings that a share partition follows, and the pauses that they give. Pure."""

from typing import NamedTuple
from zlib import crc32

from ...cluster.group_settings import GroupSettings


class DeliveryRules(NamedTuple):
    delivery_count_limit: int = 5
    lock_duration_ms: int = 30_000
    max_record_locks: int = 2_000
    retry_backoff_ms: int = 0  # the pause after the first attempt; it doubles with each further one
    retry_backoff_max_ms: int = 0
    has_dead_letters: bool = False
    jitter_seed: int | None = None  # None: pauses have their full length
    has_ladder: bool = False


def backoff_ms(rules: DeliveryRules, offset: int, attempt: int) -> int:
    """Returns the pause after a failed attempt. Jitter takes up to a fifth off, so the settings stay upper bounds."""
    first_ms = rules.retry_backoff_ms
    pause_ms = min(first_ms << min(attempt - 1, 30), max(rules.retry_backoff_max_ms, first_ms))
    if rules.jitter_seed is None:
        return pause_ms
    return pause_ms - crc32(f"{offset} {attempt}".encode(), rules.jitter_seed) % (pause_ms // 5 + 1)


def rules_of(settings: GroupSettings) -> DeliveryRules:
    return DeliveryRules(
        settings.share_delivery_count_limit,
        settings.share_record_lock_duration_ms,
        settings.share_partition_max_record_locks,
        settings.share_retry_backoff_ms,
        settings.share_retry_backoff_max_ms,
        has_dead_letters=bool(settings.errors_deadletterqueue_topic_name) or settings.needs_dead_letter_topic,
    )
