"""Notices when a database's rows may have changed without events, through ALTER TABLE."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from .differences import Differences

_STALE: Final = "the column %r of %s %s, so the rows that have not changed since differ from the database"
_DIGITS_OF_UNITS: Final = {"s": 0, "ms": 3, "us": 6, "ns": 9}
_DIGITS_OF_FLOATS: Final = {pa.float32(): 9, pa.float64(): 17}

type Columns = dict[str, int | None]
"""The columns in the database's order, each with its digits after the point if it is a number or a time."""


class Layout(NamedTuple):
    """The columns of one event. Tables store its fields as JSON, so their form must not change."""

    time_ms: int
    offset: int
    columns: Columns
    types: dict[str, str]
    """The kind of each column, such as "int32". It is empty in a layout that an earlier version has stored."""
    position: int | None
    """The event's position in the database's log, if that is known."""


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
        if not history or _form(layout) != _form(history[-1]):
            history.append(layout)
    return history


def _form(layout: Layout) -> list[tuple[str, int | None, str | None]]:
    return [(name, digits, layout.types.get(name)) for name, digits in layout.columns.items()]


def check_changes(
    history: list[Layout], rows: pa.Table | None, is_selected: Callable[..., bool], differences: Differences
) -> None:
    """Reports each column in which older rows differ from the database, and warns of those in which they may.

    :param rows: the facts of all rows of the copy, or None if it has more than are known
    :param is_selected: returns True if the copy has a column with one of these names
    """
    warnings = differences.warnings
    for earlier, later in map(_in_order_of_log, pairwise(history)):
        old = {name: digits for name, digits in earlier.columns.items() if is_selected(name)}
        new = {name: digits for name, digits in later.columns.items() if is_selected(name)}
        changes = {name: f"was renamed to {to!r}" for name, to in _renamed(earlier, later) if is_selected(name, to)}
        changes |= dict.fromkeys(_rounded(old, new), "now has fewer digits after the point")
        if changes and (rows is None or _has_rows_before(rows, later)):
            for name, change in changes.items():
                differences.report(_STALE % (name, warnings.topic, change))
        warnings.warn_of_missing(old.keys() - new.keys())
        warnings.warn_of_altered(new.keys() - old.keys(), "was added or renamed")
        warnings.warn_of_altered(_moved_back(old, new), "was moved, or dropped and added again")


def _in_order_of_log(pair: tuple[Layout, Layout]) -> tuple[Layout, Layout]:
    """Corrects the order of events that share a millisecond, or that Debezium has sent again after a crash.

    Otherwise a type that gets more digits could seem to lose them.
    """
    first, second = pair
    is_reversed = first.position is not None and second.position is not None and second.position < first.position
    return (second, first) if is_reversed else pair


def _has_rows_before(rows: pa.Table, layout: Layout) -> bool:
    """Returns True unless all rows are later. Within one millisecond, only offsets of one partition can show that."""
    is_earlier = pc.less(rows["time_ms"], layout.time_ms)
    same_time = rows.filter(pc.equal(rows["time_ms"], layout.time_ms))
    is_lower = pc.less(same_time["offset"], layout.offset)
    return bool(pc.any(is_earlier).as_py() or pc.any(is_lower).as_py() or len(same_time["partition"].unique()) > 1)


def _renamed(old: Layout, new: Layout) -> Iterator[tuple[str, str]]:
    """Yields the names of each column that is gone, and of the new one in its place.

    Events do not tell a rename from a dropped and an added column. But a database adds columns at the end, so only
    there can it be those two, and then the types decide.
    """
    old_gaps = _by_next_column(old.columns, new.columns)
    for next_name, added in _by_next_column(new.columns, old.columns).items():
        for gone in old_gaps[next_name]:
            alike = [name for name in added if _have_same_type(old, gone, new, name)]
            if candidates := alike or (added if next_name is not None else []):
                added.remove(name := candidates[0])
                yield gone, name


def _have_same_type(old: Layout, old_name: str, new: Layout, new_name: str) -> bool:
    is_same_kind = old_name not in old.types or new_name not in new.types or old.types[old_name] == new.types[new_name]
    return is_same_kind and old.columns[old_name] == new.columns[new_name]


def _by_next_column(columns: Columns, others: Columns) -> dict[str | None, list[str]]:
    """Returns the columns that the others lack, by the next column that both have, or None at the end."""
    gaps: dict[str | None, list[str]] = defaultdict(list)
    next_name = None
    for name in reversed(columns):
        if name in others:
            next_name = name
        else:
            gaps[next_name].insert(0, name)
    return gaps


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
