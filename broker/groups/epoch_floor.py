"""Keeps the generations and epochs of all groups above those of a history that was lost (rule 51)."""

from collections.abc import Callable

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...proto.restores import RESTORES, id_floor, last_restore_ms


class EpochFloor:
    """Goes by the newest restore of any topic. That also covers the groups of which a backup has no trace."""

    def __init__(self, image: Callable[[], MetadataImage], clock: Clock) -> None:
        self._image = image
        self._clock = clock
        self._configs: object = None
        self._restored_ms = 0

    def current(self) -> int:
        """Returns the number that each new epoch must exceed. It is 0 in a cluster without restores."""
        # A wrong value in that setting must not use up everybody's epochs.
        return id_floor(min(self.newest_restore_ms(), self._clock.wall_ms()))

    def newest_restore_ms(self) -> int:
        """Returns the time of the newest restore of any topic, or 0 if there was none."""
        configs = self._image().configs
        if configs is not self._configs:
            self._configs = configs
            times_ms = (last_restore_ms(settings.get(RESTORES, "")) for settings in configs.values())
            self._restored_ms = max(times_ms, default=0)
        return self._restored_ms
