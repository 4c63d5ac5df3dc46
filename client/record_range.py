"""Positions and ranges in a partition as users write them: "5:7", "-10", ":end", "@-1h". Pure.

The forms are those of `rpk topic consume --offset`. A range includes its start, and not its end. A range of time has
every record whose timestamp lies in it, although timestamps need not be in the order of the offsets.
"""

import re
from contextlib import suppress
from datetime import datetime
from typing import Final, NamedTuple

from ..base.times import parse_time_ms
from ..base.units import parse_duration_ms
from .structs import EARLIEST, LATEST

_NUMBER: Final = re.compile(r"([+-]?)([0-9]{1,18})")


class Position(NamedTuple):
    """A place in each partition: `offset` counted from `timestamp`, or an exact offset if that is None."""

    timestamp: int | None = None  # EARLIEST, LATEST or ms since 1970
    offset: int = 0

    @property
    def is_time(self) -> bool:
        return self.timestamp is not None and self.timestamp >= 0


START: Final = Position(EARLIEST)
END: Final = Position(LATEST)
_NAMES: Final = {"start": START, "earliest": START, "beginning": START, "end": END, "latest": END}


class RecordRange(NamedTuple):
    """The records from `start` to before `end`. Without an end, it includes those that are written later."""

    start: Position = END
    end: Position | None = None

    @property
    def times(self) -> range | None:
        """The timestamps of its records, or None if it is a range of offsets."""
        first = self.start.timestamp if self.start.is_time else None
        end = self.end.timestamp if self.end is not None and self.end.is_time else None
        if first is None and end is None:
            return None
        return range(-(2**63) if first is None else first, 2**63 if end is None else end)

    @property
    def to_read(self) -> RecordRange:
        """The range that a reader must filter by `times`. Even the last record may be older than the end time."""
        return self._replace(end=END) if self.end is not None and self.end.is_time else self


def parse_offset_range(text: str, now_ms: int) -> RecordRange:
    """Reads "FROM", "FROM:TO" or ":TO", or "@" and a range of times.

    :raises ValueError: it has another form
    """
    if text.startswith("@"):
        return parse_time_range(text[1:], now_ms)
    first, _, last = text.partition(":")
    start = START if last and not first else _position(first)
    end = _position(last) if last else None
    if start is None or (last and end is None):
        raise ValueError(
            f"{text!r} must be start, end, an offset, -N, +N, a range such as 5:7 or :end, or a time after @, such as "
            "@-1h or @2026-01-31T12:00Z"
        )
    return _checked(RecordRange(start, end), text)


def parse_time_range(text: str, now_ms: int) -> RecordRange:
    """Reads "TIME", "TIME:TIME" or ":TIME". The second can also be "end", or how long the range is, such as "10m".

    :raises ValueError: it has another form
    """
    first, last = _split_times(text, now_ms)
    return _checked(_time_range(first, last, now_ms), text)


def range_between(start: datetime | None, end: datetime | None) -> RecordRange:
    """Returns the range from one moment to before another. None stands for the start or the end of the partitions.

    :raises ValueError: it ends before it starts, or a moment has no zone although the machine's time differs from UTC
    """
    first = START if start is None else Position(parse_time_ms(start.isoformat(), 0))
    last = END if end is None else Position(parse_time_ms(end.isoformat(), 0))
    return _checked(RecordRange(first, last), f"{start} to {end}")


def _split_times(text: str, now_ms: int) -> tuple[str, str]:
    """Times have colons too, so each colon is tried as the one between two times. Only their form counts here."""
    halves = [(text, ""), *((text[:at], text[at + 1 :]) for at in reversed(range(len(text))) if text[at] == ":")]
    errors = []
    for first, last in halves:
        try:
            _time_range(first, last, now_ms, is_utc=True)
        except ValueError as error:
            errors.append(error)
        else:
            return first, last
    raise ValueError(f"{errors[0]}; or a range such as -2h:-1h")


def _time_range(first: str, last: str, now_ms: int, *, is_utc: bool = False) -> RecordRange:
    start = START if last and not first else Position(parse_time_ms(first, now_ms, is_utc=is_utc))
    return RecordRange(start, _end_time(last, start, now_ms, is_utc) if last else None)


def _position(text: str) -> Position | None:
    if match := _NUMBER.fullmatch(text):
        return Position({"": None, "+": EARLIEST, "-": LATEST}[match[1]], int(text))
    return _NAMES.get(text)


def _end_time(text: str, start: Position, now_ms: int, is_utc: bool) -> Position:
    if text == "end":
        return END
    if start.timestamp is not None and start.is_time:
        with suppress(ValueError):
            return Position(min(start.timestamp + parse_duration_ms(text.removeprefix("+")), 2**63 - 1))
    return Position(parse_time_ms(text, now_ms, is_utc=is_utc))


def _checked(record_range: RecordRange, text: str) -> RecordRange:
    start, end = record_range
    if end is not None and (start.timestamp == end.timestamp or (start.is_time and end.is_time)) and end < start:
        raise ValueError(f"{text!r} ends before it starts")
    return record_range
