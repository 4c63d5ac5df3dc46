"""Durations and sizes as people write them, and back: "7d" is 604800000 ms, which is shown as "7 days". Pure.

Nodes take only plain numbers, as Kafka's do. So the `klamm` command and the console convert before they send a
setting. The name of a setting says what its number counts. kB, MB and GB are powers of 1000; KiB, MiB and GiB of 1024.
"""

import re
from datetime import UTC, datetime
from fractions import Fraction
from typing import Final

_DURATIONS_MS: Final = {"day": 86_400_000, "hour": 3_600_000, "minute": 60_000, "second": 1000}
_DURATION_UNITS_MS: Final = {
    **_DURATIONS_MS,
    **{f"{name}s": size for name, size in _DURATIONS_MS.items()},
    **{name[0]: size for name, size in _DURATIONS_MS.items()},
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86_400_000),
    "min": 60_000,
    "ms": 1,
}
_SIZES: Final = {
    "TiB": 2**40,
    "TB": 10**12,
    "GiB": 2**30,
    "GB": 10**9,
    "MiB": 2**20,
    "MB": 10**6,
    "KiB": 2**10,
    "kB": 10**3,
}
_SIZE_UNITS: Final = {
    **{name.lower(): size for name, size in _SIZES.items()},
    **{name.lower().removesuffix("b"): size for name, size in _SIZES.items()},
    **dict.fromkeys(("", "b", "byte", "bytes"), 1),
}
_NUMBER: Final = r"[0-9]{1,19}(?:\.[0-9]{1,9})?"
_PART: Final = rf"({_NUMBER}) ?([a-z]+) ?"
_PLAIN_NUMBER: Final = re.compile(r"[+-]?[0-9]+(\.[0-9]*)?([eE][+-]?[0-9]+)?|[+-]?Infinity")
_SETTING_UNITS_MS: Final = {"ms": 1, "seconds": 1000, "minutes": 60_000, "hours": 3_600_000}
_SIZE_ENDINGS: Final = (".bytes", ".buffer.size", ".receive.size")
_RATE_ENDINGS: Final = (".bytes.per.second", ".throttled.rate", "_byte_rate")
_RETENTION: Final = re.compile(r"(log\.)?(local\.)?retention\.[a-z]+")
"""The settings for which -1 means "no limit"."""
_UNLIMITED: Final = 2**63 - 1
"""The largest number that a setting can have, with which Kafka says "no limit"."""
_ISO_DURATION: Final = re.compile(
    r"P(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d*)?)S)?)?", re.IGNORECASE
)


def parse_duration_ms(text: str) -> int:
    """Reads "500ms", "46s", "1h30m", "7d" or "7 days". Units have small letters, so "1M" is not a minute.

    :raises ValueError: it has another form, or is not a whole number of milliseconds
    """
    parts = re.findall(_PART, text) if re.fullmatch(f"(?:{_PART}){{1,6}}", text) else []
    if not parts or not all(unit in _DURATION_UNITS_MS for _, unit in parts):
        raise ValueError(f"{text!r} must be a duration such as 500ms, 30s, 5m, 1h30m or 7d")
    total = sum(Fraction(amount) * _DURATION_UNITS_MS[unit] for amount, unit in parts)
    if total.denominator != 1:
        raise ValueError(f"{text!r} is not a whole number of milliseconds")
    return int(total)


def parse_iso_duration_ms(text: str) -> int:
    """Reads a duration of ISO 8601, such as "PT1H30M".

    :raises ValueError: it has another form
    """
    match = _ISO_DURATION.fullmatch(text.replace(",", "."))
    if match is None or not any(match.groups()):
        raise ValueError(f"{text!r} must be a duration such as PT1H30M")
    parts = zip(match.groups(), (7 * 86_400, 86_400, 3600, 60, 1), strict=True)
    return int(sum(float(part) * unit_s for part, unit_s in parts if part) * 1000)


def parse_size_bytes(text: str) -> int:
    """Reads "512", "50MB" or "1.5 GiB", and rounds down to whole bytes.

    :raises ValueError: it has another form
    """
    match = re.fullmatch(rf"({_NUMBER}) ?([a-z]*)", text.lower())
    if match is None or match[2] not in _SIZE_UNITS:
        raise ValueError(f"{text!r} must be a size such as 512kB, 100MB or 1GiB")
    return int(Fraction(match[1]) * _SIZE_UNITS[match[2]])


def plain_value(name: str, value: str) -> str:
    """Returns the value of a setting as a node takes it: "3600000" for `retention.ms` and "1h".

    Plain numbers, and values of settings that are no durations or sizes, stay as they are.

    :raises ValueError: the unit is unknown, or does not fit the setting; the message names the setting
    """
    text = value.strip()
    if not text or _PLAIN_NUMBER.fullmatch(text):
        return value
    try:
        if unit_ms := _unit_ms(name):
            count, rest = divmod(parse_duration_ms(text), unit_ms)
            if rest:
                raise ValueError(f"{text!r} is not a whole number of {name.rpartition('.')[2]}")
            return str(count)
        if name.endswith(_RATE_ENDINGS):
            return str(parse_size_bytes(text.removesuffix("/s")))
        return str(parse_size_bytes(text)) if name.endswith(_SIZE_ENDINGS) else value
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from None


def readable_value(name: str, value: str | None) -> str | None:
    """Returns "7 days" for `retention.ms` and "604800000", or None if there is no better way to say the value.

    The text is exact: `plain_value` turns it into the same number again. The exception is "no limit".
    """
    is_rate = name.endswith(_RATE_ENDINGS)
    if value is None or not (_unit_ms(name) or is_rate or name.endswith(_SIZE_ENDINGS)):
        return None
    if value == str(_UNLIMITED) or (value == "-1" and _RETENTION.fullmatch(name)):
        return "no limit"
    if not re.fullmatch("[1-9][0-9]{0,18}", value):
        return None
    if unit_ms := _unit_ms(name):
        return duration_text(int(value) * unit_ms)
    exact = [f"{int(value) // size} {unit}" for unit, size in _SIZES.items() if int(value) % size == 0]
    if not exact:
        return None
    shortest = min(exact, key=len)
    return f"{shortest}/s" if is_rate else shortest


def shown_value(name: str, value: str | None) -> str | None:
    """Returns "604800000 (7 days)", or only the value if there is no better way to say it."""
    readable = readable_value(name, value)
    return value if readable in (None, f"{value} ms") else f"{value} ({readable})"


def duration_text(duration_ms: int) -> str:
    """Formats a duration in the largest unit that is exact, such as "7 days", "90 minutes" or "1500 ms"."""
    for unit, size in _DURATIONS_MS.items():
        if duration_ms and duration_ms % size == 0:
            return f"{duration_ms // size} {unit}{'' if duration_ms == size else 's'}"
    return f"{duration_ms} ms"


def size_text(size_bytes: int) -> str:
    """Formats a size with up to three digits, such as 12.3 MB."""
    power = min(4, max(0, (len(str(size_bytes)) - 1) // 3))
    number = size_bytes / 1000**power
    return f"{number:.0f} B" if not power else f"{number:.{2 - min(2, len(str(int(number))) - 1)}f} {' kMGT'[power]}B"


def timestamp_text(timestamp_ms: int) -> str:
    """Formats the time of a record as 2026-01-31T12:00:00.000+00:00, or as a number if no calendar has it."""
    try:
        return datetime.fromtimestamp(timestamp_ms / 1000, UTC).isoformat(timespec="milliseconds")
    except ValueError, OverflowError, OSError:  # producers can say any time, for example one in microseconds
        return str(timestamp_ms)


def is_duration(name: str) -> bool:
    """Returns True if the setting with this name is a duration."""
    return _unit_ms(name) is not None


def _unit_ms(name: str) -> int | None:
    return _SETTING_UNITS_MS.get(name.rpartition(".")[2])
