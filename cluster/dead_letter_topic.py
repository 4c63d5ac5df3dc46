"""Checks that a share group's dead-letter topic can take its records (KIP-1191). Pure.

Kafka accepts any name as a setting, and drops the records if the topic is unfit. Klamm refuses such a setting.
"""

from .group_settings import (
    DEAD_LETTER_AUTO_CREATE,
    DEAD_LETTER_PREFIX,
    DEAD_LETTER_TOPIC,
    QUEUE_TOPICS,
    GroupSettings,
    queue_topics,
)
from .image import MetadataImage
from .records import CONFIG_RESOURCE_GROUP
from .topic_config import DEAD_LETTER_ENABLE
from .topic_names import topic_name_error


def dead_letter_problem(settings: GroupSettings, image: MetadataImage) -> str | None:
    """Returns what the user must fix, or None if the group has no dead-letter topic, or a usable or creatable one."""
    name = settings.errors_deadletterqueue_topic_name
    prefix = settings.errors_deadletterqueue_topic_name_prefix
    if not name:
        return None
    if problem := topic_name_error(name):
        return problem
    if not name.startswith(prefix):
        return f"The name of the dead-letter topic {name!r} must begin with {prefix!r} ({DEAD_LETTER_PREFIX})"
    if name not in image.topics:
        if settings.errors_deadletterqueue_auto_create_topics_enable:
            return None
        return (
            f"The dead-letter topic {name!r} does not exist: create it with {DEAD_LETTER_ENABLE}=true, or give the "
            f"brokers {DEAD_LETTER_AUTO_CREATE}=true"
        )
    if not image.topic_config(name).errors_deadletterqueue_group_enable:
        return f"The topic {name!r} takes no dead letters: give it the setting {DEAD_LETTER_ENABLE}=true"
    if image.topic_config(name).compacted:  # it refuses records without a key, and keeps only one for each key
        return f"The dead-letter topic {name!r} is compacted, and would lose records: give it cleanup.policy=delete"
    return None


def dead_letter_sources(image: MetadataImage, name: str) -> set[str]:
    """Returns the topics of the queues that send their dead letters to this topic."""
    sources: set[str] = set()
    if DEAD_LETTER_ENABLE in image.topic_overrides(name):
        for (kind, group_id), settings in image.configs.items():
            if kind == CONFIG_RESOURCE_GROUP and settings.get(DEAD_LETTER_TOPIC, "").strip() == name:
                sources.update(queue_topics(group_id, settings.get(QUEUE_TOPICS, "")))
    return sources
