"""The settings of a job queue, and their defaults. Commands import them without loading gRPC."""

from collections.abc import Iterable, Mapping
from typing import Final

from ..proto.queues import ATTEMPTS_DEFAULT, BACKOFF_MAX_MS_DEFAULT, BACKOFF_MS_DEFAULT

START: Final = "share.auto.offset.reset"
ISOLATION: Final = "share.isolation.level"
ATTEMPTS: Final = "share.delivery.count.limit"
LOCK: Final = "share.record.lock.duration.ms"
BACKOFF: Final = "share.retry.backoff.ms"
BACKOFF_MAX: Final = "share.retry.backoff.max.ms"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
COPY_RECORD: Final = "errors.deadletterqueue.copy.record.enable"
TOPICS: Final = "share.queue.topics"
AUTHOR_SUFFIX: Final = ".author"
"""With this suffix, a setting's name is the key of the user who has set it."""

FORMER_JOB_RETENTION: Final = str(14 * 86_400_000)
"""The setup has given this `retention.ms` to the topics of jobs that it created. Backups still have it."""
FORMER_DEAD_LETTER_RETENTION: Final = str(30 * 86_400_000)
"""The setup has given this to dead-letter topics before it marked the topics of jobs."""

DEFAULTS: Final = {
    START: "earliest",
    ISOLATION: "read_committed",
    ATTEMPTS: str(ATTEMPTS_DEFAULT),
    LOCK: "30000",
    BACKOFF: str(BACKOFF_MS_DEFAULT),
    BACKOFF_MAX: str(BACKOFF_MAX_MS_DEFAULT),
    COPY_RECORD: "true",
}


def author_keys(names: Iterable[str]) -> list[str]:
    """Returns the keys by which to ask for the authors of these settings. Brokers describe them only on request."""
    return [name + AUTHOR_SUFFIX for name in names]


def safe_to_copy(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns a group's settings and their authors, without those that would use the copier's permissions.

    Apache Kafka does not know the authors.
    """
    unknown = {name for name, value in settings.items() if value and name + AUTHOR_SUFFIX not in settings}
    left_out = unknown & {COPY_RECORD, TOPICS}
    if DEAD_LETTER_TOPIC in unknown:
        left_out.add(COPY_RECORD)
    return {key: value for key, value in settings.items() if key.removesuffix(AUTHOR_SUFFIX) not in left_out}


def unknown_author_warning(group: str, settings: Mapping[str, str]) -> str:
    """Returns a message for the user if `safe_to_copy` leaves settings out, otherwise ""."""
    kept = safe_to_copy(settings)
    pairs = [f"{name}={settings[name]}" for name in (COPY_RECORD, TOPICS) if name in settings and name not in kept]
    if not pairs:
        return ""
    return (
        f"The group {group} did not get {' and '.join(pairs)}, because it is not known who set it up. Its dead letters "
        "may have no copies of the jobs. Check its settings, and add the missing ones with klamm configs alter --group."
    )
