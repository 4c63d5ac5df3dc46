"""Times as users write them, in options and in the console's fields: "-1h", "2026-01-31T12:00Z", "1769860800"."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from .units import parse_duration_ms

_DIGITS: Final = re.compile(r"[0-9]+")
_ISO_TIME: Final = re.compile(
    r"[0-9]{4}-?[0-9]{2}-?[0-9]{2}"
    r"([T ][0-9]{2}(:?[0-9]{2}){0,2}([.,][0-9]+)?(Z| UTC| ?[+-][0-9]{2}(:?[0-9]{2})?)?)?"
)
"""`datetime` is too lenient for a range. It accepts a colon between date and time, and before a fraction."""
_MS_PER_UNIT: Final = {10: 1000, 13: 1}
"""By the number of digits, as in rpk."""
_DATE_DIGITS: Final = 8


def parse_time_ms(text: str, now_ms: int, *, is_utc: bool = False) -> int:
    """Returns milliseconds since 1970. The result is never negative, since those numbers stand for the ends of a log.

    It reads "now", "-1h", a date or a time of ISO 8601, seconds (10 digits) or milliseconds (13) since 1970, and 0.

    :param is_utc: the field says that its time is in UTC. A zone in the text still counts.
    :raises ValueError: it has another form, or has no zone although the machine's time differs from UTC
    """
    if text == "now":
        return now_ms
    if _DIGITS.fullmatch(text) and len(text) != _DATE_DIGITS:
        return _since_1970_ms(text)
    if text.startswith("-"):
        with suppress(ValueError):
            return max(0, now_ms - parse_duration_ms(text[1:]))
    moment = _parse_iso(text)
    if moment.tzinfo is None:
        if not is_utc:
            _refuse_if_ambiguous(text, moment)
        moment = moment.replace(tzinfo=UTC)
    return max(0, round(moment.timestamp() * 1000))


def _since_1970_ms(digits: str) -> int:
    if digits == "0":
        return 0
    if len(digits) not in _MS_PER_UNIT:
        raise ValueError(
            f"{digits!r} must have 10 digits for seconds since 1970, 13 for milliseconds, or 8 for a date such as "
            "20260131"
        )
    return int(digits) * _MS_PER_UNIT[len(digits)]


def _parse_iso(text: str) -> datetime:
    if _ISO_TIME.fullmatch(text):
        with suppress(ValueError):
            return datetime.fromisoformat(text.replace(" UTC", "Z"))  # as the console shows a time
    raise ValueError(
        f"{text!r} must be a time such as -1h (an hour ago), 2026-01-31T12:00:00Z or milliseconds since 1970"
    )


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
