"""The rules that bind an inbox and a ladder to their topic (`proto/delays.py`). Pure.

The name says which topic that is, and the setting has its id. So records never reach a new topic with the same name,
unless an operator asks for that.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ..proto.copies import COPY_OF, read_only_message
from ..proto.delays import BINDING, LADDER_SUFFIX, REQUIRED_SETTINGS, SUFFIXES, setup_advice
from ..proto.errors import InvalidTopicError
from ..proto.identifiers import TopicId
from .image import MetadataImage, TopicImage
from .topic_config import TopicConfig
from .topic_names import is_internal_topic


class Route(NamedTuple):
    """Where the records of an inbox or a ladder go."""

    target: TopicId
    ladder: TopicId


def target_name(name: str) -> str:
    """Returns the name of an inbox or a ladder without its suffix."""
    return name.rpartition(".")[0]


def target_of(image: MetadataImage, name: str) -> str | None:
    """Returns the name of the topic for which this one keeps delayed records; None if it is no inbox and no ladder."""
    return target_name(name) if name.endswith(SUFFIXES) and image.topic_overrides(name).get(BINDING) else None


def route_of(image: MetadataImage, name: str) -> Route:
    """Returns the route from an inbox or a ladder.

    :raises InvalidTopicError: there is none; the message says what to do.
    """
    target = target_name(name)
    topic = image.topics.get(target)
    ladder = target + LADDER_SUFFIX
    if is_internal_topic(target) or target_of(image, target) is not None:
        raise InvalidTopicError(f"The topic {target!r} cannot have delayed records")
    if topic is None or image.topic_overrides(name).get(BINDING) != str(topic.topic_id):
        raise InvalidTopicError(
            f"{name!r} belongs to a topic {target!r} that was deleted. Delete it too, or give it the id of a new "
            f"{target!r} as {BINDING}{'' if topic is None else f'={topic.topic_id}'} to deliver its records there"
        )
    if image.topic_overrides(ladder).get(BINDING) != str(topic.topic_id):
        raise InvalidTopicError(f"{ladder!r} is missing, or belongs to another topic. {setup_advice(target)}")
    for topic_name in (target, name, ladder):
        if image.topic_overrides(topic_name).get(COPY_OF):
            raise InvalidTopicError(read_only_message(topic_name))
    return Route(topic.topic_id, image.topics[ladder].topic_id)


def retry_ladder(image: MetadataImage, name: str) -> TopicImage | None:
    """Returns the ladder for the released jobs of a topic.

    A compacted one has none: a copy would outlive the newer value or the tombstone of its key.
    """
    try:
        route_of(image, name + LADDER_SUFFIX)
    except InvalidTopicError:
        return None
    return None if image.topic_config(name).compacted else image.topics[name + LADDER_SUFFIX]


def binding_error(name: str, before: Mapping[str, str], after: Mapping[str, str], level: int) -> str | None:
    """Returns a message for the user if a topic's own settings must not change like this, otherwise None."""
    if not after.get(BINDING):
        return f"{BINDING} cannot be removed, because delayed records would be lost" if before.get(BINDING) else None
    if not name.endswith(SUFFIXES):
        return f"{BINDING} is only for topics whose names end with {' or '.join(SUFFIXES)}"
    for key, value in REQUIRED_SETTINGS.items():
        if after.get(key) != value:
            return f"{name!r} keeps delayed records until they are due, so it needs {key}={value}"
    takes_dead_letters = TopicConfig.resolve(after, level=level).errors_deadletterqueue_group_enable
    return f"{name!r} cannot take dead letters" if takes_dead_letters else None
