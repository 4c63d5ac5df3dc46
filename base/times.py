"""Times as users write them, in options and in the console's fields: "-1h", "2026-01-31T12:00Z", "1769860800"."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Final

from .units import parse_duration_ms

TIME_EXAMPLES: Final = "-1h (an hour ago), 2026-01-31T12:00:00Z"
_NUMBER: Final = re.compile(r"[0-9]+(\.[0-9]+)?([eE]\+?[0-9]{1,2})?")
_DATE_DIGITS: Final = re.compile(r"[0-9]{8}")
_ISO_TIME: Final = re.compile(
    r"[0-9]{4}-?[0-9]{2}-?[0-9]{2}"
    r"([T ][0-9]{2}(:?[0-9]{2}){0,2}([.,][0-9]+)?(Z| UTC| ?[+-][0-9]{2}(:?[0-9]{2})?)?)?"
)
"""`datetime` is too lenient for a range. It accepts a colon between date and time, and before a fraction."""
_NS_PER_UNIT: Final = {10: 10**9, 13: 10**6, 16: 10**3, 19: 1}
"""By the number of digits before the point, as in rpk."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MS: Final = timedelta(milliseconds=1)


def parse_time_ms(text: str, now_ms: int, *, is_utc: bool = False) -> int:
    """Returns milliseconds since 1970. The result is never negative, since those numbers stand for the ends of a log.

    It reads "now", "-1h", a date or a time of ISO 8601, and the numbers of `moment_since_1970`.

    :param is_utc: the field says that its time is in UTC. A zone in the text still counts.
    :raises ValueError: it has another form, or has no zone although the machine's time differs from UTC
    """
    is_number = _NUMBER.fullmatch(text) and not _DATE_DIGITS.fullmatch(text)
    moment = moment_since_1970(Decimal(text)) if is_number else parse_moment(text, now_ms)
    if moment is not None:
        return max(0, (with_zone(text, moment, is_utc=is_utc) - _EPOCH) // _MS)
    if is_number:
        raise ValueError(
            f"{text!r} must have 10 digits for seconds since 1970, 13 for milliseconds, 16 for microseconds, 19 for "
            "nanoseconds, or 8 for a date such as 20260131"
        )
    raise ValueError(f"{text!r} must be a time such as {TIME_EXAMPLES} or milliseconds since 1970")


def parse_moment(text: str, now_ms: int) -> datetime | None:
    """Reads "now", "-1h" or ISO 8601, and returns None for other text. The result may lack a zone."""
    if text == "now":
        return _EPOCH + now_ms * _MS
    if text.startswith("-"):
        with suppress(ValueError):
            earliest_ms = (datetime.min.replace(tzinfo=UTC) - _EPOCH) // _MS
            return _EPOCH + max(earliest_ms, now_ms - parse_duration_ms(text[1:])) * _MS
    return parse_iso(text)


def parse_iso(text: str) -> datetime | None:
    """Reads a date or a time of ISO 8601, and returns None for other text. The result may lack a zone."""
    text = text.upper()
    if _ISO_TIME.fullmatch(text):
        with suppress(ValueError):
            return datetime.fromisoformat(text.replace(" UTC", "Z"))  # as the console shows a time
    return None


def moment_since_1970(number: int | Decimal) -> datetime | None:
    """Reads seconds (10 digits), milliseconds (13), microseconds (16) or nanoseconds (19) since 1970, and 0.

    Returns None for other numbers, whose unit cannot be told from their size.
    """
    if number == 0:
        return _EPOCH
    unit_ns = _NS_PER_UNIT.get(Decimal(number).adjusted() + 1)
    if unit_ns is None or number < 0:
        return None
    return _EPOCH + timedelta(microseconds=int(number * unit_ns) // 1000)


def with_zone(text: str, moment: datetime, *, is_utc: bool) -> datetime:
    """Returns the time that `text` was read as, in UTC if it has no zone.

    :raises ValueError: it has no zone, `is_utc` is false, and the machine's time differs from UTC
    """
    if moment.tzinfo is not None:
        return moment
    if not is_utc:
        _refuse_if_ambiguous(text, moment)
    return moment.replace(tzinfo=UTC)


def _refuse_if_ambiguous(text: str, moment: datetime) -> None:
    """Kafka's tools read a time without a zone as UTC, and most other programs as local time."""
    try:
        local = moment.astimezone()
    except ValueError, OverflowError, OSError:  # the system knows no zone for such a year
        raise ValueError(f"{text!r} has no time zone; write {moment.isoformat()}Z for UTC") from None
    if local.utcoffset():
        raise ValueError(
            f"{text!r} has no time zone; write {moment.isoformat()}Z for UTC, or "
            f"{moment.replace(tzinfo=local.tzinfo).isoformat()} for this machine's time"
        )
