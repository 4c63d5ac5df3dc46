"""What brokers and clients must agree on about the topics of job queues."""

import re
from typing import Final

from .identifiers import RECORD_BATCH_BYTES_MAX

KEEPS_JOBS: Final = "klamm.keeps.jobs"
"""Marks a topic whose retention by time stops at the oldest unfinished job. It needs metadata.version 37."""
TAKES_DEAD_LETTERS: Final = "errors.deadletterqueue.group.enable"
"""A setting of topics."""
ATTEMPTS_DEFAULT: Final = 20
BACKOFF_MS_DEFAULT: Final = 5_000
BACKOFF_MAX_MS_DEFAULT: Final = 3_600_000
"""Together, these three retry a job for about ten hours."""

_HEADERS_BYTES: Final = 16 * 1024
"""Room for the headers that a dead letter has beyond those of its record."""


def dead_letter_topic_of(queue: str, prefix: str = "dlq.") -> str:
    """Returns the name of the dead-letter topic that a queue gets by default."""
    return prefix + re.sub("[^a-zA-Z0-9._-]", "-", queue)


def dead_letter_topic_settings(job_bytes_max: int | None = None) -> dict[str, str]:
    """Returns the settings of a new dead-letter topic, for jobs from a topic with this `max.message.bytes`."""
    settings = {"retention.ms": "-1", "cleanup.policy": "delete", TAKES_DEAD_LETTERS: "true"}
    if job_bytes_max is not None:
        settings["max.message.bytes"] = str(min(job_bytes_max + _HEADERS_BYTES, RECORD_BATCH_BYTES_MAX))
    return settings
