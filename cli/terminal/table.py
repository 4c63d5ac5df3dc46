"""Lays out tables as lines of text. Nothing is ever shortened: names, hosts and ports can be copied from every table.

If a table is wider than the terminal, the columns that do not fit continue on the next line, indented:

    topic    partition  current offset  log end offset  lag
      member                                        host       client id
    -------------------------------------------------------------------
    orders           0              10              10    0
      rdkafka-7c1f7c0e-4b1c-4f64-9d0b-8a37e5f0b8c2  127.0.0.1  rdkafka
"""

from collections.abc import Sequence
from textwrap import wrap
from typing import Final, NamedTuple

from ...base.escaping import printable

_GAP: Final = "  "
_INDENT: Final = "  "
_RULE_MAX: Final = 200


class Table(NamedTuple):
    """The lines of a table."""

    header: list[str]
    rule: str
    body: list[str]


def lay_out_table(columns: Sequence[str], rows: Sequence[Sequence[object]], width_max: int | None) -> Table:
    """Returns the lines of a table, with a dash for None. Columns of numbers are aligned to the right.

    A line is longer than `width_max` only if a single word is. None means that there is no limit.
    """
    texts = [[_text(cell) for cell in row] for row in rows]
    widths = [max(map(_width, cells)) for cells in zip(columns, *texts, strict=True)]
    is_number = [all(cell is None or type(cell) is int for cell in cells) for cells in zip(*rows, strict=True)]
    lines = _columns_by_line(widths, width_max)

    def line_up(cells: Sequence[str]) -> list[str]:
        rendered = []
        for line in lines:
            shown = [_padded(cells[at], widths[at], to_right=bool(rows) and is_number[at]) for at in line]
            indent = _INDENT if line[0] > 0 else ""
            rendered += _wrapped(indent + _GAP.join(shown).rstrip(), indent, width_max)
        return rendered

    header = line_up(columns)
    body = [line for cells in texts for line in line_up(cells)]
    return Table(header, "-" * min(max(map(_width, header + body)), width_max or _RULE_MAX), body)


def _columns_by_line(widths: Sequence[int], width_max: int | None) -> list[list[int]]:
    """Distributes the columns over lines, in order. Returns the numbers of the columns of each line."""
    lines: list[list[int]] = [[0]]
    used = widths[0]
    for column, width in enumerate(widths[1:], start=1):
        used += len(_GAP) + width
        if width_max is not None and used > width_max:
            lines.append([])
            used = len(_INDENT) + width
        lines[-1].append(column)
    return lines


def _wrapped(line: str, indent: str, width_max: int | None) -> list[str]:
    """Breaks a line between words if it is too long, which only a cell with a list can make it."""
    if width_max is None or _width(line) <= width_max:
        return [line]
    return wrap(line, width_max, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def _text(cell: object) -> str:
    """Returns the text of a cell. It is escaped here, because that changes its width, and it must be one line."""
    return "-" if cell is None else printable(str(cell))


def _width(text: str) -> int:
    """Returns the number of columns that the text takes in a terminal."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def _padded(text: str, width: int, *, to_right: bool) -> str:
    missing = " " * (width - _width(text))
    return missing + text if to_right else text + missing
