"""Tells whether a value has exactly the form of an Avro type, so that fastavro would read back an equal one. Pure.

Such a value needs neither preparing nor reading back, which halves the cost of writing it. "No" is always safe.
"""

from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from ..avro.model import INTEGERS, Type
from .avro_values import counted_type

type Fits = Callable[[Any], bool]


def _is_instant(value: Any) -> bool:
    # In the first and the last year, a time may not exist in UTC.
    return type(value) is datetime and value.tzinfo is not None and date.min.year < value.year < date.max.year


_BY_KIND_AND_LOGICAL_TYPE: Final[dict[tuple[str, str], Fits]] = {
    ("boolean", ""): lambda value: type(value) is bool,
    ("int", ""): lambda value: type(value) is int and value in INTEGERS["int"],
    ("long", ""): lambda value: type(value) is int and value in INTEGERS["long"],
    ("double", ""): lambda value: type(value) is float,
    ("string", ""): lambda value: type(value) is str,
    ("bytes", ""): lambda value: type(value) is bytes,
    ("string", "uuid"): lambda value: type(value) is UUID,
    ("int", "date"): lambda value: type(value) is date,
    ("long", "timestamp-micros"): _is_instant,
    ("long", "timestamp-millis"): lambda value: _is_instant(value) and value.microsecond % 1000 == 0,
    # fastavro itself refuses more digits than the schema has.
    ("bytes", "decimal"): lambda value: type(value) is Decimal and value.is_finite(),
}


def exact_fit(schema: Type, outer_records: tuple[Type, ...] = ()) -> Fits:
    """Returns the test for the values of one type."""
    members = [exact_fit(member, outer_records) for member in schema.members if member.kind != "null"]
    if counted_type(schema):
        return lambda _value: False
    match schema.kind, members:
        case "record", _ if schema not in outer_records:
            return _record_fit(schema, outer_records)
        case "enum", _:
            return lambda value: isinstance(value, str) and value in schema.symbols
        case "array", [fits]:
            return lambda value: type(value) is list and all(map(fits, value))
        case "map", [fits]:
            return lambda value: type(value) is dict and all(type(key) is str and fits(value[key]) for key in value)
        case "union", [fits] if len(schema.members) == 2:  # the other branch is null
            return lambda value: value is None or fits(value)
    return _BY_KIND_AND_LOGICAL_TYPE.get((schema.kind, schema.logical_type), lambda _value: False)


def _record_fit(record: Type, outer_records: tuple[Type, ...]) -> Fits:
    fields = {name: exact_fit(field.type, (*outer_records, record)) for name, field in record.fields.items()}

    def fits(value: Any) -> bool:
        if type(value) is not dict or value.keys() != fields.keys():
            return False
        for name, field_fits in fields.items():  # noqa: SIM110  # all() would be slower
            if not field_fits(value[name]):
                return False
        return True

    return fits
