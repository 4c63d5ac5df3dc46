"""Keeps the generations and epochs of all groups above those of a history that was lost (rule 51)."""

from __future__ import annotations

from collections.abc import Callable

from ...cluster.clock import Clock
from ...cluster.image import MetadataImage
from ...proto.offset_gaps import OFFSET_GAPS, end_of_last_gap, id_floor, id_floor_at


class EpochFloor:
    """Goes by the newest gap in any topic. That also covers the groups of which a backup has no trace."""

    def __init__(self, image: Callable[[], MetadataImage], clock: Clock) -> None:
        self._image = image
        self._clock = clock
        self._configs: object = None
        self._gap_end = 0

    def current(self) -> int:
        """Returns the number that each new epoch must exceed. It is 0 in a cluster without gaps."""
        configs = self._image().configs
        if configs is not self._configs:
            self._configs = configs
            ends = (end_of_last_gap(settings.get(OFFSET_GAPS, "")) for settings in configs.values())
            self._gap_end = max(ends, default=0)
        if not self._gap_end:
            return 0
        # A wrong value in that setting must not use up everybody's epochs.
        return min(id_floor(self._gap_end), id_floor_at(self._clock.wall_ms()))
