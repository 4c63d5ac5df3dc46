"""The topics, groups, transactional ids and settings that Klamm's own tools rely on, and who may change each. Pure.

A tool often runs with an administrator's permissions, and acts on what it finds in the cluster. Whoever can write that
state can steer the tool. So a tool that keeps anything new in the cluster needs a row in `TOOL_STATE`.

`derived_topics.py` applies the rows of resources, and `settings_access.py` those of settings. Tests try every row, and
compare the table with docs/reference/permissions.md.
"""

from enum import Enum
from typing import Final, NamedTuple

from ...proto.copies import COPY_OF, TOPIC_IDS
from ...proto.copy_notes import NOTES
from ...proto.dead_letter_headers import PROGRESS_PREFIX
from ...proto.delays import BINDING, INBOX_SUFFIX, LADDER_SUFFIX, PAUSED
from ...proto.queues import KEEPS_JOBS
from ...proto.restores import RESTORES
from ..group_settings import AUTHOR_KEYS, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, QUEUE_TOPICS, SHARE_START
from ..image import MetadataImage
from ..topic_config import DEAD_LETTER_ENABLE
from ..topic_names import INTERNAL_TOPICS
from .acls import Operation, ResourceType


class Kind(Enum):
    """What holds the state."""

    TOPIC = "Topic"
    COPY = "Read-only copy"
    GROUP = "Group"
    TRANSACTIONAL_ID = "Transactional id"
    TOPIC_SETTING = "Topic setting"
    GROUP_SETTING = "Group setting"


class Guard(Enum):
    """What a change needs besides the permission that Kafka would ask for."""

    NONE = "Nothing"
    ADMINISTRATOR = "Alter on the cluster"
    BY_NAME = "An ACL by name or prefix, or Alter on the cluster"
    """Ordinary programs often have an ACL for `*`, which nobody gave them with these tools in mind."""
    MAIN_TOPIC = "An ACL of the topic that gets the records"
    WRITE_ON_TARGET = "Write on the topic that gets the records"


class ToolState(NamedTuple):
    """One row of the table."""

    kind: Kind
    names: tuple[str, ...]  # `*` stands for any text, and a word in capitals for a name that the user chooses
    guard: Guard
    purpose: str


TOOL_STATE: Final = (
    ToolState(
        Kind.TOPIC,
        tuple(sorted(INTERNAL_TOPICS)),
        Guard.BY_NAME,
        "They store all the groups and transactional ids below.",
    ),
    ToolState(Kind.TOPIC, ("_schemas",), Guard.BY_NAME, "The registry keeps all schemas there."),
    ToolState(
        Kind.TOPIC,
        (f"*{INBOX_SUFFIX}", f"*{LADDER_SUFFIX}"),
        Guard.MAIN_TOPIC,
        "Brokers deliver their delayed records.",
    ),
    ToolState(Kind.TOPIC, ("QUEUE",), Guard.NONE, "Workers of Django and Dramatiq run its jobs."),
    ToolState(
        Kind.TOPIC,
        ("dlq.QUEUE",),
        Guard.NONE,
        "`send-back` and the console compare each dead letter with its original before they send it.",
    ),
    ToolState(
        Kind.COPY,
        ("*",),
        Guard.ADMINISTRATOR,
        "The copier's notes are deleted with a copy, and all groups wait if one cannot be continued.",
    ),
    ToolState(Kind.GROUP, (f"{NOTES}*",), Guard.ADMINISTRATOR, "The copier changes and deletes ACLs by these notes."),
    ToolState(
        Kind.GROUP,
        (f"{PROGRESS_PREFIX}*",),
        Guard.BY_NAME,
        "`send-back` and the console skip the dead letters before its offsets.",
    ),
    ToolState(
        Kind.GROUP,
        ("klamm-sink-*",),
        Guard.NONE,
        "It shares out the partitions among sinks. They take their offsets from the table.",
    ),
    ToolState(Kind.GROUP, ("QUEUE",), Guard.NONE, "It knows which jobs of Django and Dramatiq are done."),
    ToolState(
        Kind.TRANSACTIONAL_ID,
        (f"{PROGRESS_PREFIX}*",),
        Guard.BY_NAME,
        "A new producer with this id ends a running `send-back`.",
    ),
    ToolState(
        Kind.TOPIC_SETTING,
        (COPY_OF,),
        Guard.ADMINISTRATOR,
        "Removing it promotes a copy, and backups leave out a topic that is being restored.",
    ),
    ToolState(
        Kind.TOPIC_SETTING,
        (TOPIC_IDS,),
        Guard.ADMINISTRATOR,
        "The copier recognizes a promoted topic by it, and the sink continues its table.",
    ),
    ToolState(
        Kind.TOPIC_SETTING,
        (RESTORES,),
        Guard.ADMINISTRATOR,
        "Readers, schema ids and the epochs of all groups follow it.",
    ),
    ToolState(Kind.TOPIC_SETTING, (BINDING,), Guard.WRITE_ON_TARGET, "It makes a topic an inbox or a ladder."),
    ToolState(Kind.TOPIC_SETTING, (PAUSED,), Guard.NONE, "It holds back only the delayed records of that topic."),
    ToolState(
        Kind.TOPIC_SETTING, (KEEPS_JOBS,), Guard.NONE, "It lets any queue on that topic hold back `retention.ms`."
    ),
    ToolState(Kind.TOPIC_SETTING, (DEAD_LETTER_ENABLE,), Guard.NONE, "It lets that topic take dead letters."),
    ToolState(
        Kind.GROUP_SETTING,
        (DEAD_LETTER_TOPIC, QUEUE_TOPICS),
        Guard.WRITE_ON_TARGET,
        "Brokers write dead letters and retries to these topics.",
    ),
    ToolState(
        Kind.GROUP_SETTING,
        (DEAD_LETTER_COPY, SHARE_START),
        Guard.NONE,
        "Brokers act on them for the user who has set them.",
    ),
    ToolState(
        Kind.GROUP_SETTING,
        tuple(AUTHOR_KEYS.values()),
        Guard.ADMINISTRATOR,
        "They name the user whose permissions brokers use for a setting.",
    ),
)

ADMINISTRATOR_SETTINGS: Final = frozenset(
    name
    for state in TOOL_STATE
    if state.kind is Kind.TOPIC_SETTING and state.guard is Guard.ADMINISTRATOR
    for name in state.names
)
"""The topic settings that only copies and restores write."""

_GUARDED: Final = tuple(state for state in TOOL_STATE if state.guard in (Guard.ADMINISTRATOR, Guard.BY_NAME))
_CHANGES_A_COPY: Final = (Operation.DELETE, Operation.ALTER, Operation.ALTER_CONFIGS)
"""Write is missing, because a copy refuses producers anyway, with a message that tells them why."""
_ADVICE: Final = {
    Guard.ADMINISTRATOR: ", and Alter on the cluster",
    Guard.BY_NAME: " (an ACL for * counts only together with Alter on the cluster)",
}


def guard_of(operation: Operation, resource_type: ResourceType, name: str, image: MetadataImage) -> Guard:
    """Returns ADMINISTRATOR or BY_NAME if the operation can change state that has this guard, and otherwise NONE."""
    for kind in _changed_kinds(operation, resource_type, name, image):
        for state in _GUARDED:
            if state.kind is kind and any(_matches(name, pattern) for pattern in state.names):
                return state.guard
    return Guard.NONE


def refusal_advice(operation: Operation, resource_type: ResourceType, name: str, image: MetadataImage) -> str:
    """Returns the end of a refusal's sentence, which says what else the operation needs, or ""."""
    return _ADVICE.get(guard_of(operation, resource_type, name, image), "")


def _changed_kinds(operation: Operation, resource_type: ResourceType, name: str, image: MetadataImage) -> list[Kind]:
    """Returns the kinds of state that the operation can change, the one with the stricter guard first."""
    if operation in (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS):
        return []
    if resource_type is ResourceType.GROUP:  # Read includes commits
        return [Kind.GROUP]
    if resource_type is ResourceType.TRANSACTIONAL_ID:
        return [Kind.TRANSACTIONAL_ID]
    if resource_type is not ResourceType.TOPIC or operation in (Operation.READ, Operation.CREATE):
        return []
    if operation in _CHANGES_A_COPY and image.topic_overrides(name).get(COPY_OF):
        return [Kind.COPY, Kind.TOPIC]
    return [Kind.TOPIC]


def _matches(name: str, pattern: str) -> bool:
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
