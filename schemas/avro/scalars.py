"""The JSON that people see for Avro's numbers, bytes and logical types, and the way back. Pure.

Bytes are Base64, a decimal is a string of digits, and dates and times are ISO 8601. A time that the calendar cannot
show stays a number.
"""

import base64
import contextlib
import json
import math
import re
import struct
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from ...base.exact_json import JsonNumber
from ..formats import is_exact_float
from .model import INTEGERS, Type

_EPOCH: Final = datetime(1970, 1, 1)
_FRACTION_DIGITS: Final = {"millis": 3, "micros": 6, "nanos": 9}
_FRACTION: Final = re.compile(r"[.,](\d+)")
_DIGITS_MAX: Final = 4000
_TIMESTAMPS: Final = {f"{kind}-{unit}" for kind in ("timestamp", "local-timestamp") for unit in _FRACTION_DIGITS}
_TIMES: Final = {"int": {"date", "time-millis"}, "long": {"time-micros", *_TIMESTAMPS}}
_EXAMPLES: Final = {
    "date": "2026-01-31",
    "time": "12:30:00",
    "timestamp": "2026-01-31T12:30:00Z",
    "local-timestamp": "2026-01-31T12:30:00",
}


def notation(schema: Type) -> str:
    """Returns the logical type. Avro ignores one that is unknown or does not fit its type, and so does this."""
    name = schema.logical_type
    if name == "decimal" and schema.kind in ("bytes", "fixed"):
        precision = schema.properties.get("precision")
        scale = schema.properties.get("scale", 0)
        is_valid = type(precision) is type(scale) is int and 0 <= scale <= precision and 0 < precision <= _DIGITS_MAX
        return name if is_valid else ""
    return name if name in _TIMES.get(schema.kind, ()) or (name == "uuid" and schema.size == 16) else ""


def expectation(schema: Type, *, is_python: bool = False) -> str:
    """Returns what a value must be, for an error."""
    name = notation(schema)
    if is_python and name.startswith(("time", "local")):
        kind, _, unit = name.rpartition("-")
        zone = "with" if kind == "timestamp" else "without"
        return f"a {'time' if kind == 'time' else 'datetime'} {zone} a time zone, in whole {unit}econds"
    if is_python and not name and schema.kind in ("bytes", "fixed"):
        return "bytes" if schema.kind == "bytes" else f"{schema.size} bytes"
    if name == "decimal":
        precision = schema.properties["precision"]
        scale = schema.properties.get("scale", 0)
        return f"a decimal with at most {precision} digits, {scale} of them after the point"
    if name:
        return "a UUID" if name == "uuid" else f'a {name} such as "{_EXAMPLES[name.rsplit("-", 1)[0]]}"'
    if schema.kind == "enum":
        return f"one of {', '.join(schema.symbols)}"
    special = {"null": "null", "int": "an int", "bytes": "bytes in Base64", "fixed": f"{schema.size} bytes in Base64"}
    return special.get(schema.kind, f"a {schema.kind}")


def shown(raw: Any, schema: Type) -> Any:
    """Returns the JSON for what was read.

    :raises ValueError: it is not a value of the logical type
    """
    name = notation(schema)
    if isinstance(raw, float):
        return _shown_float(raw, schema.kind)
    if name == "decimal":
        number = int.from_bytes(raw, signed=True)
        if abs(number) >= 10 ** schema.properties["precision"]:
            raise ValueError
        return f"{Decimal(f'{number}E-' + str(schema.properties.get('scale', 0))):f}"
    if isinstance(raw, bytes):
        return str(UUID(bytes=raw)) if name else base64.b64encode(raw).decode()
    if name:
        with contextlib.suppress(OverflowError):
            return _shown_time(raw, name)
    return raw


def raw_of(value: Any, schema: Type) -> Any:
    """Converts a JSON value to the raw value that is written. Nothing is rounded but floats.

    :raises ValueError, ArithmeticError: it does not fit
    """
    name = notation(schema)
    match schema.kind, value:
        case ("null", None) | ("boolean", bool()) | ("string", str()):
            return value
        case _, bool():
            raise ValueError
        case "enum", str():
            return schema.symbols.index(value)
        case "int" | "long", str() if name:
            return _raw_time(value, name)
        case "int" | "long", int() if value in INTEGERS[schema.kind]:
            return value
        case "float" | "double", int() | float() | "NaN" | "Infinity" | "-Infinity":
            return float(value)
        case "float" | "double", JsonNumber() if math.isfinite(value) or not value.is_finite():
            return float(value)
        case "bytes" | "fixed", str() | int() | float() | JsonNumber() if name == "decimal":
            return _raw_decimal(Decimal(str(value)), schema)
        case "bytes" | "fixed", str():
            raw = UUID(value).bytes if name else base64.b64decode(value, validate=True)
            if schema.kind == "bytes" or len(raw) == schema.size:
                return raw
    raise ValueError


def json_of(value: Any, schema: Type) -> Any:
    """Returns the JSON for one of Python's values.

    :raises ValueError: it would be read as another value
    """
    name = notation(schema)
    is_binary = schema.kind in ("bytes", "fixed")
    match value:
        case datetime():
            if name in _TIMESTAMPS:
                return value.isoformat()
        case date() if name == "date":
            return value.isoformat()
        case time() if name.startswith("time-"):
            return value.isoformat()
        case Decimal() if name == "decimal":
            return str(value)
        case UUID() if schema.logical_type == "uuid":
            return str(value)
        case bytes() | bytearray() if is_binary and name != "decimal":
            return str(UUID(bytes=bytes(value))) if name else base64.b64encode(value).decode()
        case str() if (is_binary and not name) or schema.kind in ("float", "double"):
            raise ValueError
        case int() if schema.kind in ("float", "double") and not is_exact_float(value, schema.kind):
            raise ValueError
    return value


def _shown_float(number: float, kind: str) -> float | str:
    if not math.isfinite(number):
        return json.dumps(number)
    for digits in range(1, 10) if kind == "float" else ():  # 0.1, not 0.10000000149011612
        short = float(f"{number:.{digits}g}")
        with contextlib.suppress(OverflowError):
            if struct.pack("<f", short) == struct.pack("<f", number):
                return short
    return number


def _shown_time(number: int, name: str) -> str | int:
    if name == "date":
        return (_EPOCH + timedelta(days=number)).date().isoformat()
    kind, _, unit = name.rpartition("-")
    digits = _FRACTION_DIGITS[unit]
    seconds, fraction = divmod(number, 10**digits)
    moment = _EPOCH + timedelta(seconds=seconds)
    rest = f".{fraction:0{digits}}" if fraction else ""
    if kind == "time":
        return moment.time().isoformat() + rest if moment.date() == _EPOCH.date() else number
    return moment.isoformat() + rest + ("Z" if kind == "timestamp" else "")


def _raw_time(text: str, name: str) -> int:
    if name == "date":
        return (date.fromisoformat(text) - _EPOCH.date()).days
    kind, _, unit = name.rpartition("-")
    digits = _FRACTION_DIGITS[unit]
    fraction = match[1].rstrip("0") if (match := _FRACTION.search(text)) else ""  # datetime has no nanoseconds
    whole = _FRACTION.sub("", text, count=1)
    moment = datetime.combine(_EPOCH, time.fromisoformat(whole)) if kind == "time" else datetime.fromisoformat(whole)
    if len(fraction) > digits or (moment.tzinfo is not None) != (kind == "timestamp"):
        raise ValueError
    seconds = (moment - _EPOCH.replace(tzinfo=UTC if moment.tzinfo else None)) // timedelta(seconds=1)
    number: int = seconds * 10**digits + int(fraction.ljust(digits, "0"))
    if number not in INTEGERS["long"]:
        raise ValueError
    return number


def _raw_decimal(number: Decimal, schema: Type) -> bytes:
    if not number.is_finite() or abs(number.adjusted()) > _DIGITS_MAX:
        raise ValueError
    numerator, denominator = number.as_integer_ratio()
    unscaled, rest = divmod(numerator * 10 ** schema.properties.get("scale", 0), denominator)
    if rest or abs(unscaled) >= 10 ** schema.properties["precision"]:
        raise ValueError
    size = schema.size if schema.kind == "fixed" else max(unscaled, ~unscaled).bit_length() // 8 + 1
    return bytes(unscaled.to_bytes(size, signed=True))
