"""Finds the field in which a value differs from what was read back. Messages quote no value, which may be secret.

A difference that the user has declared is no change: the precision of an Avro type or of a serializer, the plain form
of a value in a field of type `Any`, and the conversion of a default to the type of its field.
"""

import dataclasses
import math
from array import array
from collections.abc import Iterator, Mapping
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath
from typing import Any, Final, NamedTuple
from uuid import UUID

from .places import ANYTHING, Every, Place

_WRITTEN_AS_TEXT: Final = (UUID, Decimal, date, time, timedelta, PurePath, IPv4Address, IPv6Address)
_PLAIN_CLASSES: Final = (str, int, float, list, tuple, set, dict)


class Field(NamedTuple):
    """A field of an object."""

    name: str
    written_name: str
    value: Any


class Change(NamedTuple):
    """A difference between a value and what was read back."""

    description: str
    may_be_rounding: bool = False
    """True for a number or a time that has gone through the user's own serializer."""


class Position(NamedTuple):
    """Where the comparison is inside a value."""

    path: str
    place: Place
    in_serializer: bool = False
    in_default: bool = False
    is_lost: bool = False
    """True inside a field that the record lacks."""


def fields_of(value: Any) -> list[Field] | None:
    """Returns the fields of a pydantic model, a Struct or a dataclass, and None for any other value."""
    kind = type(value)
    if hasattr(kind, "__pydantic_fields__"):
        names = {name: field.serialization_alias or name for name, field in kind.__pydantic_fields__.items()}
    elif hasattr(kind, "__struct_fields__"):
        names = dict(zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True))
    elif dataclasses.is_dataclass(kind):
        names = {field.name: field.name for field in dataclasses.fields(kind)}
    else:
        return None
    declared = [Field(name, written_name, getattr(value, name, None)) for name, written_name in names.items()]
    extras = getattr(value, "__pydantic_extra__", None) or {}
    return declared + [Field(name, name, content) for name, content in extras.items()]


def changes(sent: Any, read: Any, at: Position) -> Iterator[Change]:
    """Yields the differences. Unlike `==`, it ignores private attributes, and takes NaN as equal to itself."""
    if sent == read or (sent != sent and read != read):
        return
    if at.is_lost and fields_of(sent) is None:
        yield Change(f"{at.path} is not written, so it would be read back as its default")
        return
    if at.place.has_serializer:
        at = at._replace(in_serializer=True)
    if type(sent) is not type(read):
        yield from _changes_of_class(sent, read, at)
    elif isinstance(sent, datetime | time):
        yield from _changes_of_time(sent, read, at)
    elif type(sent) in (int, float, Decimal, date, timedelta):
        if not _is_same_in_32_bits(sent, read):
            yield Change(f"{at.path} would be read back with another value", may_be_rounding=at.in_serializer)
    else:
        yield from _changes_of_parts(sent, read, at)


def _changes_of_class(sent: Any, read: Any, at: Position) -> Iterator[Change]:
    if at.place.is_any:
        is_url = hasattr(sent, "unicode_string")  # pydantic's URLs have no public base class
        if isinstance(read, str) and (is_url or isinstance(sent, _WRITTEN_AS_TEXT)):
            return
        plain = _plain_form(sent)
        if plain is not sent:
            yield from changes(plain, read, at)
            return
    elif at.in_default and type(sent) in _PLAIN_CLASSES and read is not None:
        return  # defaults are not validated, so the reader is the first to convert this one
    yield Change(f"{at.path} would change from {type(sent).__name__} to {type(read).__name__}")


def _plain_form(value: Any) -> Any:
    """Returns what remains of a value if its reader does not know its class."""
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, tuple | set | frozenset):
        return list(value)
    fields = fields_of(value)
    return value if fields is None else {field.written_name: field.value for field in fields}


def _changes_of_time(sent: Any, read: Any, at: Position) -> Iterator[Change]:
    if (sent.tzinfo is None) != (read.tzinfo is None):
        problem = "needs a time zone" if sent.tzinfo is None else "would lose its time zone"
        yield Change(f"{at.path} {problem}")
        return
    distance = abs(_instant(sent) - _instant(read))
    if distance >= timedelta(milliseconds=1):  # Avro's coarsest times have milliseconds
        # A serializer that writes "Z" after a local time does not round it, but moves it to another zone.
        keeps_zone = sent.utcoffset() == read.utcoffset() or distance < timedelta(minutes=1)
        yield Change(f"{at.path} would be read back as another time", may_be_rounding=at.in_serializer and keeps_zone)


def _instant(moment: datetime | time) -> datetime:
    if isinstance(moment, time):
        return datetime.combine(date(2000, 1, 1), moment)
    # In the hour that repeats when summer time ends, Python compares times correctly only in UTC.
    return moment if moment.tzinfo is None else moment.astimezone(UTC)


def _is_same_in_32_bits(sent: Any, read: Any) -> bool:
    """Returns True if a number was rounded to an Avro `float`."""
    return isinstance(sent, float) and math.isfinite(read) and array("f", [sent])[0] == read


def _changes_of_parts(sent: Any, read: Any, at: Position) -> Iterator[Change]:
    sent_fields = fields_of(sent)
    read_fields = {field.name: field.value for field in fields_of(read) or ()}
    if isinstance(sent, list | tuple) and len(sent) == len(read):
        for index, item in enumerate(sent):
            yield from changes(item, read[index], at._replace(path=f"{at.path}[]", place=at.place.item(index)))
    elif isinstance(sent, Mapping) and sent.keys() == read.keys():
        for key, item in sent.items():
            yield from changes(item, read[key], at._replace(path=f"{at.path}[]", place=_place_in(sent, key, at.place)))
    elif sent_fields is not None and {field.name for field in sent_fields} == read_fields.keys():
        for field in sent_fields:
            if field.value != read_fields[field.name]:
                inner = at._replace(
                    path=f"{at.path}.{field.name}",
                    place=_place_in(sent, field.written_name, at.place),
                    in_default=_has_default(sent, field.name),
                    is_lost=at.is_lost or _has_default(read, field.name),
                )
                yield from changes(field.value, read_fields[field.name], inner)
    else:
        yield Change(f"{at.path} would be read back with another value")


def _place_in(owner: Any, key: Any, place: Place) -> Place:
    """Returns the place of a field or of a dict's value, given the place of its owner."""
    if getattr(owner, "__pydantic_root_model__", False):
        return place
    for shape in place.classes:
        is_typed_dict = isinstance(owner, dict) and issubclass(shape.cls, dict)
        if (is_typed_dict or shape.cls is type(owner)) and key in shape.fields:
            return shape.fields[key]
    return place.contents.get(Every.VALUE, ANYTHING)


def _has_default(owner: Any, name: str) -> bool:
    """Returns True if a field of a pydantic model or of a dataclass was given no value."""
    if hasattr(owner, "__pydantic_fields_set__"):
        return name not in owner.__pydantic_fields_set__
    field = getattr(owner, "__dataclass_fields__", {}).get(name)
    return field is not None and getattr(owner, name, None) is field.default
