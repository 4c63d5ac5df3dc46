"""Notices when a database's rows may have changed without events, through ALTER TABLE."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise
from typing import Final, NamedTuple

import pyarrow as pa

from ..column_warnings import ColumnWarnings

_DIGITS_OF_UNITS: Final = {"s": 0, "ms": 3, "us": 6, "ns": 9}
_DIGITS_OF_FLOATS: Final = {pa.float32(): 9, pa.float64(): 17}

Columns = dict[str, int | None]
"""The columns in the database's order, each with its digits after the point if it is a number or a time."""


class Layout(NamedTuple):
    """The columns of one event. Tables store it as JSON, so its form must not change."""

    time_ms: int
    offset: int
    columns: Columns


def fraction_digits(kind: pa.DataType) -> int | None:
    """Returns about how many digits after the point a type keeps, or None if it is no number and no time."""
    if pa.types.is_decimal(kind):
        return int(kind.scale)
    if pa.types.is_integer(kind) or pa.types.is_date(kind):
        return 0
    if pa.types.is_timestamp(kind) or pa.types.is_time(kind):
        return _DIGITS_OF_UNITS[kind.unit]
    return _DIGITS_OF_FLOATS.get(kind)


def history_of(layouts: Iterable[Layout]) -> list[Layout]:
    """Returns the first layout and each that differs from the one before. Partitions can be read in any order."""
    history: list[Layout] = []
    for layout in sorted(layouts, key=lambda layout: (layout.time_ms, layout.offset)):
        if not history or list(layout.columns.items()) != list(history[-1].columns.items()):
            history.append(layout)
    return history


def warn_of_changes(history: list[Layout], warnings: ColumnWarnings) -> None:
    """Warns of each column in which older rows may differ from the database."""
    for old, new in pairwise(layout.columns for layout in history):
        warnings.warn_of_missing(old.keys() - new.keys())
        warnings.warn_of_altered(new.keys() - old.keys(), "was added or renamed")
        warnings.warn_of_altered(_moved_back(old, new), "was moved, or dropped and added again")
        warnings.warn_of_altered(_rounded(old, new), "now has fewer digits after the point")


def _moved_back(old: Columns, new: Columns) -> list[str]:
    """Returns the columns that now follow one that used to follow them. PostgreSQL adds each column at the end."""
    old_positions = {name: position for position, name in enumerate(old)}
    moved = []
    position_max = 0
    for name in new:
        if name in old_positions:
            position_max = max(position_max, old_positions[name])
            if old_positions[name] < position_max:
                moved.append(name)
    return moved


def _rounded(old: Columns, new: Columns) -> list[str]:
    return [name for name, digits in new.items() if digits is not None and digits < (old.get(name) or 0)]
