"""Where a sink continues after a restore has given the offsets of lost records to new ones (rule 51).

Only the offsets go back. The rows stay, because the table may have the only copy of the lost records.
"""

from typing import NamedTuple

from ...proto.restores import common_end, restores_of


class Checkpoint(NamedTuple):
    """How far a table has read its topic."""

    offsets: dict[int, int]
    restores: str
    """The topic's `klamm.restores` at that time."""

    def offsets_after(self, restores: str) -> dict[int, int]:
        """Returns where to continue in a topic that now has this value of `klamm.restores`."""
        known = restores_of(self.restores)
        current = restores_of(restores)
        offsets = {}
        for partition, offset in self.offsets.items():
            end = common_end(known, current, partition)
            offsets[partition] = offset if end is None else min(offset, end)
        return offsets
