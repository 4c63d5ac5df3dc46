"""The settings of a job queue, and their defaults. Commands import them without loading gRPC."""

import re
from typing import Final

START: Final = "share.auto.offset.reset"
ISOLATION: Final = "share.isolation.level"
ATTEMPTS: Final = "share.delivery.count.limit"
LOCK: Final = "share.record.lock.duration.ms"
BACKOFF: Final = "share.retry.backoff.ms"
BACKOFF_MAX: Final = "share.retry.backoff.max.ms"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
COPY_RECORD: Final = "errors.deadletterqueue.copy.record.enable"
TOPICS: Final = "share.queue.topics"
TAKES_DEAD_LETTERS: Final = "errors.deadletterqueue.group.enable"
"""A setting of topics."""

DEFAULTS: Final = {
    START: "earliest",
    ISOLATION: "read_committed",
    ATTEMPTS: "20",
    LOCK: "30000",
    BACKOFF: "5000",
    BACKOFF_MAX: "3600000",
    COPY_RECORD: "true",
}


def dead_letter_topic_of(queue: str) -> str:
    """Returns the name of the dead-letter topic that a queue gets by default."""
    return f"dlq.{re.sub('[^a-zA-Z0-9._-]', '-', queue)}"
