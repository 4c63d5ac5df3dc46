"""Checks that a share group's dead-letter topic can take its records (KIP-1191). Pure.

Kafka accepts any name as a setting, and drops the records if the topic is unfit. Klamm refuses such a setting.
"""

from __future__ import annotations

from .group_settings import DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_PREFIX, GroupSettings
from .image import MetadataImage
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
    return None
