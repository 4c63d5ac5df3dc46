"""Raises the finalized level of metadata.version (KIP-584, cluster/features.py).

The active controller writes that level into each entry as its `decision_version`. A controller that does not support
the level stops before it applies the entry, so controllers of different releases never disagree about the state.
"""

from typing import Final

from ...cluster.features import METADATA_VERSION
from ...cluster.image import MetadataImage
from ...cluster.records import cluster_record
from ...proto.command_pb2 import CommandResponse, UpdateFeaturesCommand
from .result import ControllerResult

UPGRADE: Final = 1
SAFE_DOWNGRADE: Final = 2
UNSAFE_DOWNGRADE: Final = 3
"""Kafka's numbers of upgrade types (KIP-778)."""


def update_problem(command: UpdateFeaturesCommand, image: MetadataImage, version_of_all: int) -> str | None:
    """Returns the reason why `metadata.version` cannot get this level now, or None.

    `version_of_all` is the newest level that every controller supports.
    """
    level = command.metadata_version
    now = image.metadata_version
    kind = command.upgrade_type or UPGRADE
    if kind not in (UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE):
        return f"there is no upgrade type {kind}"
    if level == now:
        return None
    if level < now:
        return f"metadata.version is {now} and cannot be lowered"
    if kind != UPGRADE:
        return f"metadata.version is {now}, and a downgrade cannot raise it to {level}"
    if level > METADATA_VERSION:
        return f"metadata.version cannot become {level}; the active controller knows {METADATA_VERSION}"
    if level > version_of_all:
        return (
            f"a controller does not know metadata.version {level}, or has not been heard from; start all controllers "
            "with the new version of Klamm first"
        )
    if older := [broker.broker_id for broker in image.brokers.values() if broker.metadata_version < level]:
        return f"broker {min(older)} has an older version of Klamm; start it with the new one first, or unregister it"
    return None


def decide_update_features(image: MetadataImage, command: UpdateFeaturesCommand) -> ControllerResult:
    """Records the new level. The active controller has checked it with `update_problem`."""
    if command.metadata_version <= image.metadata_version:
        return ControllerResult((), CommandResponse())
    record = cluster_record(image.cluster_id or "", image.first_leader_epoch, image.secret, command.metadata_version)
    return ControllerResult((record,), CommandResponse())
