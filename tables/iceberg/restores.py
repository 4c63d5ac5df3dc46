"""Keeps a sink from skipping the records of a partition that a restore has lost, and that was then added again.

Such a partition begins at offset 0, so the table's offset belongs to other records. To tell it from a partition that
the table first saw after the restore, the table remembers the last restore that its offsets were valid for.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from ...proto.identifiers import TopicPartition
from ...proto.restores import last_restore_ms, restores_of
from . import SinkError
from .table import SinkTable

_LAST_RESTORE_MS: Final = "klamm.last-restore-ms"


def restore_properties(setting: str) -> dict[str, str]:
    """Returns the properties of a table whose offsets are valid after all restores in `klamm.restores`."""
    return {_LAST_RESTORE_MS: str(last_restore_ms(setting))}


def follow_restores(
    table: SinkTable, offsets: Mapping[int, int], setting: str, assigned: Iterable[TopicPartition]
) -> None:
    """Notes in the table that its offsets have survived the topic's restores, if all of them have.

    :raises SinkError: the offset of an assigned partition has not
    """
    known_ms = int(table.properties.get(_LAST_RESTORE_MS, 0))
    restores = [restore for restore in restores_of(setting) if restore.time_ms > known_ms]
    lost = {
        partition
        for partition, offset in offsets.items()
        if any(restore.end_of(partition) < offset for restore in restores)
    }
    for name in assigned:
        if name.partition in lost:
            raise SinkError(
                f"a restore has lost records of {name}, and its new records have old offsets; choose another table"
            )
    if not lost and last_restore_ms(setting) > known_ms:
        table.commit(None, {}, {}, restore_properties(setting))
