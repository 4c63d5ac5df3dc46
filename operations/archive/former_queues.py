"""Finds the topics of a backup whose retention comes from a queue's setup that did not mark them yet."""

from ...client.queue_settings import DEAD_LETTER_TOPIC, FORMER_DEAD_LETTER_RETENTION, FORMER_JOB_RETENTION
from ...proto.queues import KEEPS_JOBS
from .manifest import Manifest


def unmarked_job_topics(manifest: Manifest) -> set[str]:
    """Returns the topics of queues that have the setup's retention, but lack its mark."""
    read = {row[0] for rows in manifest.share_groups.values() for row in rows}
    return (read & _with_retention(manifest, FORMER_JOB_RETENTION)) - _with_mark(manifest)


def expiring_dead_letter_topics(manifest: Manifest) -> set[str]:
    """Returns the dead-letter topics with the former default. If their queue has a mark, somebody has chosen it."""
    marked = manifest.groups_that_read(_with_mark(manifest))
    named = {own.get(DEAD_LETTER_TOPIC, "") for queue, own in manifest.group_settings.items() if queue not in marked}
    return named & _with_retention(manifest, FORMER_DEAD_LETTER_RETENTION)


def _with_mark(manifest: Manifest) -> set[str]:
    """Returns the topics on which the mark is set, to either value."""
    return {topic.name for topic in manifest.topics if KEEPS_JOBS in topic.settings}


def _with_retention(manifest: Manifest, retention: str) -> set[str]:
    return {topic.name for topic in manifest.topics if topic.settings.get("retention.ms") == retention}
