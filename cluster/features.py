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
FIRST_METADATA_VERSION: Final = 35
"""The level of Klamm's first release. Metadata with a lower level are refused."""
MERGED_OBJECTS_VERSION: Final = 36
"""From this level on, uploads merge small objects (rule B15).

Earlier versions can read a merged object, but after `klamm recover` they may go back to the objects that it replaced.
"""
KEPT_MARKS_VERSION: Final = 36
"""From this level on, AlterConfigs also keeps `klamm.delays.paused` and `delay.topic.id` if it does not name them."""
SYNCED_LEADERS_VERSION: Final = 37
"""From this level on, a late replica gives up the records that a power cut has kept its leader from syncing."""
METADATA_VERSION: Final = SYNCED_LEADERS_VERSION
"""The newest level that this release supports."""

UNKNOWN_FORMAT: Final = (
    "was written by another version of Klamm, in a format that this one cannot read. Nothing was changed. To keep the "
    "records, run the cluster with that version, and copy them into a new cluster with `klamm migrate`"
)
"""The refusal of stored data. It follows the name of the folder or object."""
