"""The note that a restore or a forced promotion leaves in a topic's setting `klamm.restores` (rule 51). Pure.

New records continue at the restored ends, so they take the offsets of lost records that a reader may have seen. The
note lets such a reader find out how far it must go back. Each entry has the form `TIME_MS:END,END,...`, with one end
for each partition, and a semicolon separates the entries.

Schema ids, epochs and generations are only compared, so they jump instead. Nobody knows how far they had come, and two
restores of one backup must differ. They therefore continue at a number from the clock, which advances faster than they.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, NamedTuple

RESTORES: Final = "klamm.restores"
SETTING_LENGTH_MAX: Final = 300_000
"""Enough for one restore of a topic with the most partitions."""

_ORIGIN_MS: Final = 1_672_531_200_000  # 2023-01-01
_ID_FLOOR_MAX: Final = 2_000_000_000  # so that a wrong clock leaves room below 2**31
_LISTED_MAX: Final = 100
_ENTRY: Final = re.compile(r"[0-9]{1,14}:[0-9]{1,19}(,[0-9]{1,19})*")


class Restore(NamedTuple):
    """One restore or forced promotion of a topic."""

    time_ms: int
    """When it happened, in milliseconds since 1970."""
    ends: tuple[int, ...]
    """For each restored partition, the first offset that may have belonged to a lost record."""

    def end_of(self, partition: int) -> int:
        """Returns the restored end of a partition. It is 0 for one that the backup lacked.

        :param partition: the number of the partition, from 0
        """
        return self.ends[partition] if partition < len(self.ends) else 0


def common_end(known: Sequence[Restore], current: Sequence[Restore], partition: int) -> int | None:
    """Returns the offset up to which a partition still has the records that a reader saw, or None if it has them all.

    `known` are the topic's restores when the reader saw them. One that `current` lacks counts too, because an older
    backup has then undone it.
    """
    differing = set(known) ^ set(current)
    return min((restore.end_of(partition) for restore in differing), default=None)


def id_floor(time_ms: int) -> int:
    """Returns the number above which schema ids, epochs and generations continue after a restore at this time."""
    seconds = max(0, time_ms - _ORIGIN_MS) // 1000  # a finer unit would not fit into their 31 bits
    return min(seconds, _ID_FLOOR_MAX)


@lru_cache(maxsize=16)  # all partitions of a topic ask in a row
def restores_of(setting: str) -> tuple[Restore, ...]:
    """Returns the restores of a valid setting, the oldest first."""
    entries = (entry.split(":") for entry in setting.split(";") if entry)
    return tuple(Restore(int(time_ms), tuple(map(int, ends.split(",")))) for time_ms, ends in entries)


def last_restore_ms(setting: str) -> int:
    """Returns the time of the last restore in a valid setting, or 0 if it has none."""
    last_entry = setting.rpartition(";")[2]
    return int(last_entry.partition(":")[0] or 0)


def with_restore(setting: str, restore: Restore) -> str:
    """Returns the setting with one more restore, and without the oldest ones if it would be too long."""
    entries = setting.split(";") if setting else []
    entries.append(f"{restore.time_ms}:{','.join(map(str, restore.ends))}")
    while len(entries) > _LISTED_MAX or len(";".join(entries)) > SETTING_LENGTH_MAX:
        del entries[0]
    return ";".join(entries)


def check_setting(text: str) -> str:
    """Returns the text of a valid setting.

    :raises ValueError: it is not valid
    """
    entries = text.split(";") if text else []
    if len(entries) > _LISTED_MAX or not all(map(_ENTRY.fullmatch, entries)):
        raise ValueError(f"must be up to {_LISTED_MAX} restores of the form TIME_MS:END,END, separated by semicolons")
    return text


def keeps_more(retention: str, other: str) -> bool:
    """Compares two values of retention.ms or of retention.bytes, in which -1 means no limit."""
    return int(other) >= 0 and not 0 <= int(retention) <= int(other)
