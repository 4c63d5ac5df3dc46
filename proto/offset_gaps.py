"""The gap that a restore or a forced promotion leaves, so that no number is handed out twice (rule 51). Pure.

Clients remember offsets, schema ids and generations of the history that was lost, and nobody knows how far it went. A
fixed margin would not do, because two restores of one backup would both continue at the same place. So the place comes
from the wall clock, which advances faster than any of these numbers.

The topic's setting `klamm.offset.gaps` lists its gaps, so that they do not count as records. Each has the form
`END:START,START,...`, with one start for each partition, and a semicolon separates them.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

OFFSET_GAPS: Final = "klamm.offset.gaps"
SETTING_LENGTH_MAX: Final = 300_000
"""Enough for a gap in a topic with the most partitions."""
GAP_MIN: Final = 1_000_000

Gaps = tuple[range, ...]
"""The gaps of one partition, ascending and without overlap."""

_ORIGIN_MS: Final = 1_672_531_200_000  # 2023-01-01
_OFFSETS_PER_MS: Final = 5_000
"""More than a partition takes. Offsets stay below 2**53, and so exact in JavaScript and Prometheus, until 2080."""
_OFFSETS_PER_ID: Final = 1_000 * _OFFSETS_PER_MS  # one id for each second, because ids have only 31 bits
_GAP_WITHOUT_CLOCK: Final = 10**10
_LISTED_MAX: Final = 100
_ENTRY: Final = re.compile(r"[0-9]{1,19}:[0-9]{1,19}(,[0-9]{1,19})*")


def offset_after_gap(end_offset: int, now_ms: int) -> int:
    """Returns where the new records of a topic begin, if its longest partition ends at `end_offset`."""
    by_clock = (now_ms - _ORIGIN_MS) * _OFFSETS_PER_MS
    if by_clock < end_offset + GAP_MIN:  # this clock is wrong, or that of an earlier restore was
        return end_offset + _GAP_WITHOUT_CLOCK
    return by_clock


def id_floor(offset: int) -> int:
    """Returns the number above which schema ids, versions and epochs continue after a gap that ends at `offset`."""
    return offset // _OFFSETS_PER_ID


def id_floor_at(now_ms: int) -> int:
    """Returns the `id_floor` of a gap that is left at this time."""
    return id_floor(offset_after_gap(0, now_ms))


# --- counting ---------------------------------------------------------------------------------------------------


def offsets_between(start: int, end: int, gaps: Gaps) -> int:
    """Returns how many offsets from `start` up to `end` are in no gap."""
    skipped = sum(max(0, min(gap.stop, end) - max(gap.start, start)) for gap in gaps)
    return max(0, end - start - skipped)


def offset_before(end: int, count: int, gaps: Gaps) -> int:
    """Returns the offset that is `count` before `end`, if gaps do not count. It may be negative."""
    offset = end - count
    for gap in reversed(gaps):
        stop = min(gap.stop, end)
        if max(offset, gap.start) < stop:
            offset -= stop - gap.start
    return offset


def shifted(offset: int, count: int, gaps: Gaps) -> int:
    """Returns the offset that is `count` after this one, if gaps do not count. A negative count goes back."""
    if count <= 0:
        return offset_before(offset, -count, gaps)
    target = offset + count
    for gap in gaps:
        start = max(gap.start, offset)
        if start <= target and start < gap.stop:
            target += gap.stop - start
    return target


def past_last_gap(offset: int, gaps: Gaps) -> int:
    """Moves a group's offset to the end of the gap that was just left, if it lies in that gap.

    Older gaps move no group. A tool may have copied the setting from another topic, and they would then hold records.
    """
    return gaps[-1].stop if gaps and offset in gaps[-1] else offset


# --- the setting ------------------------------------------------------------------------------------------------


def with_gap(setting: str, starts: Sequence[int], end: int) -> str:
    """Returns the setting with one more gap, and without the oldest ones if it would be too long."""
    entries = setting.split(";") if setting else []
    entries.append(f"{end}:{','.join(map(str, starts))}")
    while len(entries) > _LISTED_MAX or len(";".join(entries)) > SETTING_LENGTH_MAX:
        del entries[0]
    return ";".join(entries)


def gaps_of(setting: str, partition: int) -> Gaps:
    """Returns the gaps of one partition."""
    gaps: list[range] = []
    for end, starts in _entries(setting):
        if partition < len(starts) and (start := starts[partition]) < end:
            # After an interruption, an earlier gap may be listed although the log has not reached its end.
            gaps = [range(gap.start, min(gap.stop, start)) for gap in gaps if gap.start < start]
            gaps.append(range(start, end))
    return tuple(gaps)


def end_of_last_gap(setting: str) -> int:
    """Returns the offset at which a topic has continued after its newest gap, or 0 if it has none."""
    newest = setting.rpartition(";")[2]
    return int(newest.partition(":")[0] or 0)


def survived_restores_since(setting: str, partition: int, gap_end: int) -> bool:
    """Returns False if a restore after the one whose gap ends at `gap_end` did not have this partition."""
    return all(partition < len(starts) for end, starts in _entries(setting) if end > gap_end)


def check_setting(text: str) -> str:
    """Returns the text of a valid setting.

    :raises ValueError: it is not valid
    """
    entries = text.split(";") if text else []
    if len(entries) > _LISTED_MAX or not all(map(_ENTRY.fullmatch, entries)):
        raise ValueError(f"must be up to {_LISTED_MAX} gaps of the form END:START,START, separated by semicolons")
    return text


@lru_cache(maxsize=16)  # all partitions of a topic ask in a row
def _entries(setting: str) -> list[tuple[int, list[int]]]:
    entries = (entry.split(":") for entry in setting.split(";") if entry)
    return [(int(end), list(map(int, starts.split(",")))) for end, starts in entries]
