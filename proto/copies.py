"""What brokers and clients agree on about topics that are copies, whose records have the offsets of their source. Pure.

Only `Admin.append_copy` writes to a copy, and retention is off. Reading, commits, DeleteRecords and compaction work.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

COPY_OF: Final = "klamm.copy.of"
"""The setting that makes a topic a copy. Its value names the source, and removing it promotes the topic.

It can only be set when the topic is created, because the controllers cannot know that a topic has no records. To make a
copy of an empty topic that exists, delete the topic and create it again.
"""


def read_only_message(topic: str) -> str:
    """The error message for any other write."""
    return f"The topic {topic!r} is a read-only copy. To write to it, run `klamm migrate promote {topic}`"


def copy_setting_error(before: Mapping[str, str], after: Mapping[str, str]) -> str | None:
    """Returns a message for the user if a topic's own settings must not change like this, otherwise None."""
    if after.get(COPY_OF, "") in ("", before.get(COPY_OF)):
        return None
    return f"{COPY_OF} can only be set when a topic is created. Later, it can only be removed"
