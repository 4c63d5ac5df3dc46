"""Finds out whether the source may hide chosen topics from the user who copies it.

Kafka's protocol lists only the topics that a user may describe, and does not say how many others there are. But it
refuses a name that the user may not describe, even if no topic has it. So a few names show where topics could hide: one
for each chosen pattern, and one for each pattern of an ACL.
"""

import re
from typing import Final, NamedTuple

from ..cluster.topic_names import is_internal_topic
from ..proto.access_control import PatternType, ResourceType
from ..proto.errors import ClusterAuthorizationFailedError, SecurityDisabledError
from .survey import Migration

_ANY_ENDING: Final = "klamm-migrate-plan"
"""It stands for the `*` of a pattern."""
_WILDCARD: Final = re.compile(r"[*?\[].*", re.DOTALL)
_NAME_LENGTH_MAX: Final = 249


class HiddenTopics(NamedTuple):
    """What a plan says about the topics that it cannot see."""

    warnings: list[str]
    problems: list[str]


def review_hidden_topics(migration: Migration) -> HiddenTopics:
    """Asks the source which of the chosen names this user may not describe."""
    source = migration.source
    try:
        acls = source.patiently(source.acls)
    except SecurityDisabledError:
        return HiddenTopics([], [])
    except ClusterAuthorizationFailedError:
        acls = set()
    patterns = set(migration.topics.patterns or ("*",))
    for acl in acls:
        if acl.resource_type is ResourceType.TOPIC:
            patterns.add(f"{acl.name}*" if acl.pattern_type is PatternType.PREFIXED else acl.name)
    names = {
        pattern: _WILDCARD.sub(_ANY_ENDING, pattern)[:_NAME_LENGTH_MAX]
        for pattern in patterns
        if migration.topics.has(pattern) and not is_internal_topic(pattern)
    }
    forbidden = source.patiently(lambda: source.forbidden_names(set(names.values())))
    if hidden := sorted(pattern for pattern, name in names.items() if name in forbidden):
        which = "every topic" if "*" in hidden else f"topics named {', '.join(hidden)}"
        problem = (
            f"the topics that the source hides: this user may not describe {which}, and cannot know if there are any "
            "others. Grant Describe on all topics, or choose the topics with --topic or --exclude"
        )
        return HiddenTopics([], [problem])
    warning = (
        "The source checks permissions, and does not say whether it hides topics. If it has rules that this user "
        "cannot read, compare this list with an administrator's."
    )
    return HiddenTopics([warning], [])
