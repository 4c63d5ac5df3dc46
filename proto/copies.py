"""What brokers and clients agree on about topics that are copies, whose records have the offsets of their source. Pure.

Only `Admin.append_copy` writes to a copy, and retention is off. Reading, commits, DeleteRecords and compaction work.
So does tiering: the local retention applies, and the bucket keeps the rest.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from ..base.suggested_command import klamm_command

COPY_OF: Final = "klamm.copy.of"
"""The setting that makes a topic a copy. Its value names the source, and removing it promotes the topic.

It can only be set when the topic is created, because the controllers cannot know that a topic has no records.
"""
FOR_DELAYS: Final = "/delays"
"""Ends the value of `klamm.copy.of` if the source is an inbox or a ladder. The copy is bound when it is promoted."""
RESTORE_PREFIX: Final = "backup "
"""How its value begins during a restore. A topic that exists can get such a value: the restore then asks the leaders
whether it is still empty. Deleting it and creating it again could lose a record that a producer has just written."""
TOPIC_IDS: Final = "klamm.topic.ids"
"""The setting with a topic's own id, followed by those of the topics whose offsets it continues, newest first."""
_EARLIER_IDS_MAX: Final = 20


def earlier_topic_ids(topic_id: str, settings: Mapping[str, str]) -> list[str]:
    """Returns the ids of the topics whose offsets this topic continues, newest first.

    Tools such as MirrorMaker copy settings to topics with other offsets. So the list counts only for its first topic.
    """
    owner, *earlier = settings.get(TOPIC_IDS, "").split(",")
    return earlier if owner == topic_id else []


def topic_ids_of_copy(copy_id: str, source_id: str, source_settings: Mapping[str, str]) -> str:
    """Returns the value of `klamm.topic.ids` for a copy."""
    earlier = [source_id, *earlier_topic_ids(source_id, source_settings)]
    return ",".join([copy_id, *earlier[:_EARLIER_IDS_MAX]])


class CopySource(NamedTuple):
    """The topic from which `klamm migrate` has made a copy."""

    cluster_id: str
    topic_id: str


def source_of(copy_of: str) -> CopySource | None:
    """Reads a value of `klamm.copy.of`. Returns None unless `klamm migrate` has set it."""
    cluster_id, _, topic_id = copy_of.removesuffix(FOR_DELAYS).rpartition("/")
    return CopySource(cluster_id, topic_id) if cluster_id and not copy_of.startswith(RESTORE_PREFIX) else None


def read_only_message(topic: str) -> str:
    """Returns the error message for any other write."""
    command = klamm_command("migrate promote", topic)
    return f"The topic {topic!r} is a read-only copy. Run `{command}`, or finish `klamm restore`"


def copy_setting_error(before: Mapping[str, str], after: Mapping[str, str], *, is_internal: bool) -> str | None:
    """Returns a message for the user if a topic's own settings must not change like this, otherwise None."""
    old = before.get(COPY_OF, "")
    new = after.get(COPY_OF, "")
    if new in ("", old) or (not old and new.startswith(RESTORE_PREFIX) and not is_internal):
        return None
    return f"{COPY_OF} can only be set when a topic is created. Later, it can only be removed"
