"""Decides which copies are tiered, and how much of them stays on the disks. Pure.

Each cluster has disks of its own. So the copier only turns tiering on and lowers the local retention, and it never
undoes what an operator has done to save space.
"""

from collections.abc import Mapping
from typing import Final

from ..cluster.topic_config import REMOTE_STORAGE_ENABLE, TopicConfig

_LOCAL_MS: Final = "local.retention.ms"
_LOCAL_BYTES: Final = "local.retention.bytes"
FOLLOWED_KEYS: Final = frozenset({REMOTE_STORAGE_ENABLE, _LOCAL_MS, _LOCAL_BYTES})
"""The settings that a tiered copy takes from its source."""
NO_BUCKET: Final = "Klamm has no bucket; set remote.log.storage.url"


def tiering_changes(theirs: Mapping[str, str], ours: Mapping[str, str], tier_bytes: int | None) -> dict[str, str]:
    """Returns the tiering settings that a copy must get, in a cluster that can tier it.

    :param theirs: the settings of the source's topic
    :param ours: those of the copy, with the changes that it is about to get
    :param tier_bytes: tier it even if the source does not, and keep at most this much of a partition on disk
    """
    source = TopicConfig.resolve(theirs)
    was_tiered = TopicConfig.resolve(ours).tiered
    if source.compacted or source.delay_topic_id or not (source.tiered or was_tiered or tier_bytes is not None):
        return {}

    changes = {} if was_tiered else {REMOTE_STORAGE_ENABLE: "true"}
    copy = TopicConfig.resolve({**ours, **changes})
    kept_ms = _lowest(copy.configured_on_disk_ms, source.configured_on_disk_ms)
    if kept_ms != copy.configured_on_disk_ms:
        changes[_LOCAL_MS] = str(kept_ms)
    kept_bytes = _lowest(copy.kept_on_disk_bytes, source.kept_on_disk_bytes, tier_bytes)
    if kept_bytes != copy.kept_on_disk_bytes:
        changes[_LOCAL_BYTES] = str(kept_bytes)
    return changes


def bytes_on_disk(copy: TopicConfig, source: TopicConfig, disk_bytes: int, history_bytes: int) -> int:
    """Estimates what one replica of a partition's copy keeps on its disk.

    :param disk_bytes: the size of the partition on the source's disk
    :param history_bytes: the size of the records that only the source's bucket has
    """
    whole_bytes = disk_bytes + history_bytes
    if not copy.tiered:
        return whole_bytes
    limits = [whole_bytes]
    if copy.kept_on_disk_bytes >= 0:
        limits.append(copy.kept_on_disk_bytes + copy.segment_bytes_max)
    if source.tiered and source.configured_on_disk_ms != source.retention_ms:
        limits.append(disk_bytes + copy.segment_bytes_max)  # the same records are too old for both disks
    return min(limits)


def _lowest(*limits: int | None) -> int:
    """Returns the strictest of some retentions. -1 and None mean no limit."""
    return min((limit for limit in limits if limit is not None and limit >= 0), default=-1)
