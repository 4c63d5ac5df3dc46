"""Keeps a sink from skipping the records of a partition that a restore has lost, and that was then added again.

Such a partition begins at offset 0, so the table's offset belongs to other records. To tell it from a partition that
the table first saw after the restore, the table remembers the last restore that its offsets were valid for.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from ...proto.identifiers import TopicPartition
from ...proto.offset_gaps import end_of_last_gap, survived_restores_since
from . import SinkError
from .table import SinkTable

_LAST_GAP_END: Final = "klamm.last-gap-end"


def restore_properties(gap_setting: str) -> dict[str, str]:
    """Returns the properties of a table whose offsets are valid after all restores in `klamm.offset.gaps`."""
    return {_LAST_GAP_END: str(end_of_last_gap(gap_setting))}


def follow_restores(
    table: SinkTable, offsets: Mapping[int, int], gap_setting: str, assigned: Iterable[TopicPartition]
) -> None:
    """Notes in the table that its offsets have survived the topic's restores, if all of them have.

    :raises SinkError: the offset of an assigned partition has not
    """
    known_end = int(table.properties.get(_LAST_GAP_END, 0))
    lost = {
        partition
        for partition, offset in offsets.items()
        if offset and not survived_restores_since(gap_setting, partition, known_end)
    }
    for name in assigned:
        if name.partition in lost:
            raise SinkError(f"a restore has lost {name}, and its new records have old offsets; choose another table")
    if not lost and end_of_last_gap(gap_setting) > known_end:
        table.commit(None, {}, {}, restore_properties(gap_setting))
