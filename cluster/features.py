"""The level of `metadata.version` (KIP-584), which says what the cluster's metadata may contain.

A new cluster starts at the newest level. Upgrading the nodes does not raise it, so they can go back to the previous
release until an operator runs `klamm features upgrade`. A release that adds a kind of record, or decides a command
differently, takes the next level and uses the new behavior only if `MetadataImage.metadata_version` has reached it.

The levels are Kafka's numbers, because tools derive the cluster's release from them.
"""

from __future__ import annotations

from typing import Final

METADATA_VERSION_FEATURE: Final = "metadata.version"

FIRST_METADATA_VERSION: Final = 33
"""The level of Klamm's first release. It is 4.4-IV2 in Apache Kafka."""
METADATA_VERSION: Final = 33
"""The newest level that this release supports."""
