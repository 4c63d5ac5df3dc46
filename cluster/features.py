"""The level of `metadata.version` (KIP-584), which says what the cluster's metadata may contain.

A new cluster starts at the newest level. Upgrading the nodes does not raise it, so they can go back to the previous
release until an operator runs `klamm features upgrade`. A release that adds a kind of record, or decides a command
differently, takes the next level and uses the new behavior only if `MetadataImage.metadata_version` has reached it.

Kafka's tools derive the cluster's release from the level, so they are always told `KAFKA_METADATA_VERSION`.
"""

from __future__ import annotations

from typing import Final

METADATA_VERSION_FEATURE: Final = "metadata.version"

KAFKA_METADATA_VERSION: Final = 33
"""The level of the Apache Kafka whose protocol Klamm speaks: 4.4-IV2."""
FIRST_METADATA_VERSION: Final = 33
"""The level of Klamm's first release."""
REPLACEABLE_SECRET_VERSION: Final = 34
"""From this level on, the cluster's secret can be replaced, and login tokens are signed with the cluster's id."""
QUEUE_TOPICS_VERSION: Final = 34
"""From this level on, groups can have the setting share.queue.topics."""
COPIED_AUTHORS_VERSION: Final = 34
"""From this level on, an administrator can name the author of a group's setting, and a start by time has an author."""
TOPIC_IDS_VERSION: Final = 34
"""From this level on, topics can have the setting klamm.topic.ids."""
TIERED_COPIES_VERSION: Final = 34
"""From this level on, a topic can be tiered while it is a read-only copy."""
OFFSET_GAPS_VERSION: Final = 34
"""From this level on, topics can have the setting klamm.offset.gaps."""
METADATA_VERSION: Final = 34
"""The newest level that this release supports."""
