"""What all log directories of a broker have in common."""

import asyncio
import resource
from typing import Final, NamedTuple

from ..segments.descriptor_pool import DescriptorPool
from ..storage.disk_calls import DiskCalls
from ..storage.rebuilt_files import RebuiltFiles
from .config import LogManagerConfig

_OPEN_SEGMENTS_MAX: Final = 32_768
"""Applies even if the system sets no limit."""


class SharedParts(NamedTuple):
    """One per broker."""

    pool: DescriptorPool
    rebuilt: RebuiltFiles
    compaction: asyncio.Lock  # one log at a time, because its map of keys takes much memory
    disk_calls: DiskCalls

    @classmethod
    def of(cls, config: LogManagerConfig) -> SharedParts:
        """Creates the parts for a broker with this configuration."""
        pool = DescriptorPool(config.open_segments_max or _open_segments_max())
        return cls(pool, RebuiltFiles(), asyncio.Lock(), DiskCalls())


def _open_segments_max() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return _OPEN_SEGMENTS_MAX if soft == resource.RLIM_INFINITY else min(max(64, soft // 2), _OPEN_SEGMENTS_MAX)
