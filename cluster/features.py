"""The level of `metadata.version` (KIP-584), which says what the cluster's metadata may contain.

A new cluster starts at the newest level. Upgrading the nodes does not raise it, so they can go back to the previous
release until an operator runs `klamm features upgrade`. A release that adds a kind of record, or a value that the
previous release cannot read, takes the next level and stores it only once `MetadataImage.metadata_version` is there.

From level 37 on, the controllers' journal holds decisions, so a rule can change freely. At levels 35 and 36 it holds
commands, which every controller decides again at each start. Their results must stay the same, including the messages:

* A changed or new rule in controller/decisions/, or in a function that it calls, applies only
  `if image.metadata_version >= RECORDED_DECISIONS_VERSION`. A new refusal can instead go into
  `ActiveController.submit`, before the command is proposed, and then holds at every level.
* A new setting, or another default or limit, needs nothing: below that level, decisions take them from
  frozen_settings.py. For that, a decision passes its image's level to `TopicConfig.resolve`, `KeyCheck` and `safest`.
* A node publishes a new setting or value of its file only from that level on. Below it, the whole file is refused.

tests/unit/controller/decisions/test_old_journals.py replays commands that were recorded at the old levels.

Kafka's tools derive the cluster's release from the level, so they are always told `KAFKA_METADATA_VERSION`.
"""

from typing import Final

METADATA_VERSION_FEATURE: Final = "metadata.version"

KAFKA_METADATA_VERSION: Final = 33
"""The level of the Apache Kafka whose protocol Klamm speaks: 4.4-IV2."""
FIRST_METADATA_VERSION: Final = 35
"""The oldest level whose data can be read. Below level 37, all nodes of a cluster must have the same build."""
MERGED_OBJECTS_VERSION: Final = 36
"""From this level on, uploads merge small objects (rule B15)."""
KEPT_MARKS_VERSION: Final = 36
"""From this level on, AlterConfigs also keeps `klamm.delays.paused` and `delay.topic.id` if it does not name them."""
SYNCED_LEADERS_VERSION: Final = 37
"""From this level on, a late replica gives up the records that a power failure has kept its leader from syncing."""
RECORDED_DECISIONS_VERSION: Final = 37
"""From this level on, the active controller decides each command once, and the journal holds the result."""
METADATA_VERSION: Final = RECORDED_DECISIONS_VERSION
"""The newest level that this release supports."""

UNKNOWN_FORMAT: Final = (
    "was written by another version of Klamm, in a format that this one cannot read. Nothing was changed. To keep the "
    "records, run the cluster with that version, and copy them into a new cluster with `klamm migrate`"
)
"""The refusal of stored data. It follows the name of the folder or object."""
