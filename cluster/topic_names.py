"""Kafka's rules for the names of topics, and the names that the cluster reserves for itself. Pure.

The rules and their messages also decide the commands of old journals, so a change must ask for the level (features.py).
"""

import re
from typing import Final

from ..proto.errors import ErrorCode
from ..proto.identifiers import MAX_TOPIC_NAME_LENGTH

OFFSETS_TOPIC: Final = "__consumer_offsets"
INTERNAL_TOPICS: Final = frozenset({OFFSETS_TOPIC, "__transaction_state"})
"""Topics for the brokers' own use. Metadata marks them as internal, and first use does not create them."""

CLUSTER_METADATA_TOPIC: Final = "__cluster_metadata"
"""Kafka's name for the controllers' log. No topic may have this name."""

_TOPIC_NAME: Final = re.compile(r"[a-zA-Z0-9._-]+", re.ASCII)


def topic_name_error(name: str) -> str | None:
    """Returns a message for the user if a topic cannot have this name (Kafka's rules), otherwise None."""
    shown = name if len(name) <= MAX_TOPIC_NAME_LENGTH else name[:40] + "..."
    if not name:
        return "Topic name is illegal, it can't be empty"
    if name in (".", ".."):
        return "Topic name cannot be '.' or '..'"
    if len(name) > MAX_TOPIC_NAME_LENGTH:
        return f"Topic name {shown!r} is {len(name)} characters long; at most {MAX_TOPIC_NAME_LENGTH} are allowed"
    if not _TOPIC_NAME.fullmatch(name):
        return f"Topic name {shown!r} is illegal, only ASCII letters, digits, '.', '_' and '-' are allowed"
    return None


def missing_topic_error(name: str) -> ErrorCode:
    """Returns the error for a missing topic.

    An invalid name has its own error, so that no client waits for such a topic.
    """
    valid = topic_name_error(name) is None
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if valid else ErrorCode.INVALID_TOPIC_EXCEPTION


def collision_key(name: str) -> str:
    """Returns a key that is equal for colliding names: metric names do not tell '.' from '_' (Kafka's rule)."""
    return name.replace(".", "_")


def is_internal_topic(name: str) -> bool:
    """Returns True for Kafka's internal topics, and for no other name that begins with two underscores."""
    return name in INTERNAL_TOPICS
