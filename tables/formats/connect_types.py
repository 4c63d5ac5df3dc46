"""The logical types of Kafka Connect and Debezium, which both Connect's JSON and Avro name.

What each name means is in `semantic_types.py`, which typed consumers use too. This module converts whole columns.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...client.serialization.models.semantic_types import (
    COUNTED,
    DECIMAL,
    FINITE_TIMESTAMPS,
    POSTGRESQL_DAYS,
    VARIABLE_SCALE_DECIMAL,
    ZONED_TIMESTAMP,
    Counted,
)
from ...schemas.schema import InvalidRecordError
from .casts import cast, require
from .times_of_day import DAY_IN

_DIGITS_MAX: Final = 38  # polars and DuckDB refuse decimal256
_TEXT_DIGITS_MAX: Final = 150_000  # a little more than PostgreSQL's numeric can have
_SCALE_MAX: Final = 1000  # that of PostgreSQL's numeric(p, s)
_ADDED_ZEROS_MAX: Final = 100
_ZONED: Final = pa.timestamp("us", "UTC")
_VARIABLE_SCALE: Final = pa.struct({"scale": pa.int32(), "value": pa.binary()})

# pyarrow takes longer to infer the type of a Python value than to compute a short column, so these have their types.
_FIRST_NEGATIVE: Final = pa.scalar(b"\x80", pa.binary())
_NEGATIVE_PADDING: Final = pa.scalar(b"\xff" * 16, pa.binary())
_POSITIVE_PADDING: Final = pa.scalar(b"\0" * 16, pa.binary())
_NO_SEPARATOR: Final = pa.scalar(b"", pa.binary())
_FIRST_INSTANT: Final = pa.scalar(datetime.min.replace(tzinfo=UTC), _ZONED)
_LAST_INSTANT: Final = pa.scalar(datetime.max.replace(tzinfo=UTC), _ZONED)
_DAY_BEFORE_FIRST: Final = pa.scalar(_FIRST_INSTANT.value - DAY_IN["us"], _ZONED)


class LogicalType(NamedTuple):
    """Converts between the values in a record and those of a column. Both functions keep nulls."""

    wire_type: pa.DataType
    type: pa.DataType
    from_wire: Callable[[pa.Array], pa.Array]
    to_wire: Callable[[pa.Array], pa.Array]

    def decode(self, values: pa.Array, path: str) -> pa.Array:
        """Returns the column for values of `wire_type`.

        :raises InvalidRecordError: one is not valid
        """
        try:
            column = self.from_wire(values)
            if not pa.types.is_time(self.type):  # see times_of_day.py
                column.validate(full=True)
        except ValueError, ArithmeticError, TypeError:
            raise InvalidRecordError(f"{path} is not a valid value for the type {self.type}") from None
        return column

    def encode(self, values: pa.Array, path: str) -> pa.Array:
        """Returns the values of `wire_type` for a column.

        :raises InvalidRecordError: one would change
        """
        return values if values.type == self.wire_type else self.to_wire(cast(values, self.type, path))


def logical_type(name: Any, parameters: Any, wire_type: pa.DataType) -> LogicalType | None:
    """Returns the type of this name, or None if the values stay as they are, as those of `Json` and `Uuid` do."""
    if name == DECIMAL and isinstance(parameters, Mapping):
        logical = _decimal(parameters)
    else:
        logical = _TYPES.get(name) if isinstance(name, str) else None
    return logical if logical is not None and logical.wire_type == wire_type else None


# --- times -----------------------------------------------------------------------------------------------------------


def _counted_type(counted: Counted) -> LogicalType:
    timezone = "UTC" if counted.kind == "timestamp" else None
    match counted.kind:
        case "date":
            return _date()
        case "time":
            return _time(counted.unit)
        case "duration":
            return _counted(pa.duration(counted.unit))
    return (
        _timestamp(counted.unit, timezone) if counted.has_infinity else _counted(pa.timestamp(counted.unit, timezone))
    )


def _counted(arrow_type: pa.DataType, finite: Callable[[pa.Array], pa.Array] = lambda counts: counts) -> LogicalType:
    """Returns a type whose values are a number of days or of some unit of time."""
    wire_type = pa.int32() if arrow_type.bit_width == 32 else pa.int64()
    return LogicalType(
        wire_type,
        arrow_type,
        from_wire=lambda counts: finite(counts).view(arrow_type),
        to_wire=lambda values: values.view(wire_type),
    )


def _without_infinity(counts: pa.Array, finite: tuple[int, int], first: pa.Scalar, last: pa.Scalar) -> pa.Array:
    """Replaces the infinities with the first and the last value that Iceberg and Python have."""
    lowest, highest = pa.array(finite, counts.type)
    replaced = pc.if_else(pc.less(counts, lowest), pa.scalar(first.value, counts.type), counts)
    return pc.if_else(pc.greater(counts, highest), pa.scalar(last.value, counts.type), replaced)


def _date() -> LogicalType:
    finite = partial(_without_infinity, finite=POSTGRESQL_DAYS, first=pa.scalar(date.min), last=pa.scalar(date.max))
    return _counted(pa.date32(), finite)


def _timestamp(unit: str, timezone: str | None = None) -> LogicalType:
    first = pa.scalar(datetime.min, pa.timestamp(unit))
    last = pa.scalar(datetime.max, pa.timestamp(unit))
    finite = partial(_without_infinity, finite=FINITE_TIMESTAMPS, first=first, last=last)
    return _counted(pa.timestamp(unit, timezone), finite)


def _time(unit: str) -> LogicalType:
    def before_midnight(counts: pa.Array) -> pa.Array:  # PostgreSQL has 24:00, and Arrow does not
        last = pa.scalar(DAY_IN[unit] - 1, counts.type)
        midnight = pa.scalar(DAY_IN[unit], counts.type)
        return pc.if_else(pc.equal(counts, midnight), last, counts)

    return _counted(pa.time32(unit) if unit == "ms" else pa.time64(unit), before_midnight)


def _from_zoned(texts: pa.Array) -> pa.Array:
    """Treats a time after the year 9999 as infinity, and one on the day before the year 1 as its negative.

    Applications write the last or the first day for "no limit", and their zone moves it out of these years.
    """
    instants = _parse_zoned(texts)
    earliest, latest = pc.min_max(instants).values()
    if not earliest.is_valid or (earliest.value >= _FIRST_INSTANT.value and latest.value <= _LAST_INSTANT.value):
        return instants
    is_just_before = pc.and_(pc.less(instants, _FIRST_INSTANT), pc.greater_equal(instants, _DAY_BEFORE_FIRST))
    instants = pc.if_else(is_just_before, _FIRST_INSTANT, instants)
    return pc.if_else(pc.greater(instants, _LAST_INSTANT), _LAST_INSTANT, instants)


def _parse_zoned(texts: pa.Array) -> pa.Array:
    with suppress(pa.ArrowInvalid):  # Arrow refuses nanoseconds, infinity, and years with five digits
        return texts.cast(_ZONED)
    texts = pc.replace_substring_regex(texts, r"(\.\d{6})\d+", r"\1")
    texts = pc.replace_substring_regex(texts, r"^\+[1-9]\d{4,}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)$", "infinity")
    for word, instant in (("infinity", datetime.max), ("-infinity", datetime.min)):
        texts = pc.if_else(pc.equal(texts, word), instant.replace(tzinfo=UTC).isoformat(), texts)
    return texts.cast(_ZONED)


def _to_zoned(values: pa.Array) -> pa.Array:
    return pc.replace_substring(values.cast(pa.string()), " ", "T")


# --- decimals --------------------------------------------------------------------------------------------------------


def _decimal(parameters: Mapping[str, Any]) -> LogicalType | None:
    try:
        scale = int(parameters["scale"])
        precision = int(parameters.get("connect.decimal.precision", _DIGITS_MAX))
    except KeyError, ValueError, TypeError, ArithmeticError:
        return None
    if precision <= 0 or abs(scale) > _SCALE_MAX:
        return None
    digits = max(precision, scale) - min(scale, 0)  # PostgreSQL also has numeric(3, 5) and numeric(3, -2)
    arrow_type = pa.decimal128(digits, max(scale, 0)) if 0 < digits <= _DIGITS_MAX else pa.string()

    def from_wire(values: pa.Array) -> pa.Array:
        if arrow_type == pa.string():
            return _map(values, lambda data: _text_of(data, scale), arrow_type)
        decimals = _decimals_of(values, scale)
        return decimals.cast(arrow_type) if scale < 0 else decimals.view(arrow_type)

    def to_wire(values: pa.Array) -> pa.Array:
        return _map(values, lambda number: unscaled_bytes(Decimal(number), scale), pa.binary())

    return LogicalType(pa.binary(), arrow_type, from_wire, to_wire)


def _decimals_of(values: pa.BinaryArray, scale: int) -> pa.Array:
    """Converts signed big-endian numbers to Arrow's decimals, which are 16 bytes in little-endian order."""
    longest = pc.max(pc.binary_length(values)).as_py() or 0
    require(longest <= 16, "a decimal has too many digits")
    sign_bytes = pc.if_else(pc.greater_equal(values, _FIRST_NEGATIVE), _NEGATIVE_PADDING, _POSITIVE_PADDING)
    extended = pc.binary_join_element_wise(pc.binary_reverse(values), sign_bytes, _NO_SEPARATOR)
    return pc.binary_slice(extended, 0, 16).cast(pa.binary(16)).view(pa.decimal128(_DIGITS_MAX, scale))


def _text_of(data: bytes, scale: int) -> str:
    """Returns a decimal's digits. It has an exponent only if a few bytes would otherwise become a long text."""
    require(2 * len(data) <= _TEXT_DIGITS_MAX, "a decimal has too many digits")
    sign, digits, _ = Decimal(int.from_bytes(data, signed=True)).as_tuple()
    number = Decimal((sign, digits, -scale))
    return f"{number:f}" if max(-scale, scale - len(digits)) <= _ADDED_ZEROS_MAX else str(number)


def unscaled_bytes(number: Decimal, scale: int) -> bytes:
    """Returns a decimal as Connect has it: the number times 10 to the power of `scale`, big-endian and signed.

    :raises InvalidRecordError: it has more digits after the point
    """
    is_usual = number.is_finite() and max(abs(number.adjusted()), abs(scale)) <= _SCALE_MAX
    require(is_usual, "a decimal is not finite, or has too many digits")
    numerator, denominator = number.as_integer_ratio()
    unscaled, rest = divmod(numerator * 10 ** max(scale, 0), denominator * 10 ** max(-scale, 0))
    require(not rest, f"a decimal does not have the scale {scale}")
    magnitude = unscaled if unscaled >= 0 else ~unscaled
    return int(unscaled).to_bytes(magnitude.bit_length() // 8 + 1, signed=True)


def _from_variable_scale(values: pa.Array) -> pa.Array:
    return _map(values, lambda number: _text_of(number["value"], number["scale"]), pa.string())


def _to_variable_scale(texts: pa.Array) -> pa.Array:
    def fields_of(text: str) -> dict[str, Any]:
        number = Decimal(text)
        scale = -int(number.as_tuple().exponent)
        return {"scale": scale, "value": unscaled_bytes(number, scale)}

    return _map(texts, fields_of, _VARIABLE_SCALE)


def _map(values: pa.Array, convert: Callable[[Any], Any], arrow_type: pa.DataType) -> pa.Array:
    return pa.array([None if value is None else convert(value) for value in values.to_pylist()], arrow_type)


_TYPES: Final = {
    **{name: _counted_type(counted) for name, counted in COUNTED.items()},
    ZONED_TIMESTAMP: LogicalType(pa.string(), _ZONED, _from_zoned, _to_zoned),
    VARIABLE_SCALE_DECIMAL: LogicalType(_VARIABLE_SCALE, pa.string(), _from_variable_scale, _to_variable_scale),
}
