"""Converts between Protobuf's JSON mapping and Python's own values: bytes, 64-bit integers and datetimes. Pure."""

import base64
import re
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from ..formats import is_exact_float
from ..schema import InvalidRecordError
from .descriptors import is_map, type_name

_TIMESTAMP: Final = "google.protobuf.Timestamp"
_BYTES: Final = ("bytes", "google.protobuf.BytesValue")
_FLOATS: Final = {
    "float": "float",
    "double": "double",
    "google.protobuf.FloatValue": "float",
    "google.protobuf.DoubleValue": "double",
}
_LONG: Final = re.compile(r"[a-z]+64|google\.protobuf\.U?Int64Value")
_NANOSECONDS: Final = re.compile(r"\.\d{9}")


def to_python(value: Any, kind: str, path: str) -> Any:
    """Converts one value of JSON. A timestamp with nanoseconds stays text, because a datetime would lose them."""
    if kind in _BYTES:
        return base64.b64decode(value)
    if kind == _TIMESTAMP and not _NANOSECONDS.search(value):
        return datetime.fromisoformat(value)
    if kind == "bool" and isinstance(value, str):  # the key of a map
        return value == "true"
    if _LONG.fullmatch(kind) or kind.endswith(("int32", "fixed32")):
        return int(value)
    return float(value) if kind in _FLOATS else value


def from_python(value: Any, kind: str, path: str) -> Any:
    """Reverses `to_python`. A Decimal or UUID fits a string.

    :raises InvalidRecordError: it would change
    """
    if (kind in _BYTES) != isinstance(value, bytes):
        raise InvalidRecordError(f"{path} must be {'bytes' if kind in _BYTES else f'a {kind}, not bytes'}")
    if isinstance(value, datetime) and kind == _TIMESTAMP:
        if value.utcoffset() is None:
            raise InvalidRecordError(f"{path} must be a datetime with a time zone")
        return value.isoformat()
    if isinstance(value, int) and kind in _FLOATS and not is_exact_float(value, _FLOATS[kind]):
        raise InvalidRecordError(f"{path} must be a {_FLOATS[kind]}, which would round this integer")
    if isinstance(value, Decimal | UUID):
        if kind != "string":
            raise InvalidRecordError(f"{path} must be a {kind}, not a {type(value).__name__}")
        return str(value)
    if kind == "bool" and path.endswith("{}"):
        return str(value).lower()
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value


def converted(descriptor: Any, value: Any, path: str, convert: Callable[[Any, str, str], Any]) -> Any:
    """Applies `convert` to each single value of a message. What does not fit is left for the codec to refuse."""
    if descriptor.full_name.startswith("google.protobuf.") or not isinstance(value, dict):
        return convert(value, descriptor.full_name, path)

    def single(field: Any, item: Any, inner: str) -> Any:
        if field.message_type:
            return converted(field.message_type, item, inner, convert)
        return convert(item, "enum" if field.enum_type else type_name(field), inner)

    fields = {name: field for field in descriptor.fields for name in (field.json_name, field.name)}
    result = dict(value)
    for name, item in value.items():
        if (field := fields.get(name)) is None or item is None:
            continue
        inner = f"{path}.{name}"
        if is_map(field) and isinstance(item, dict):
            keys, values = field.message_type.fields
            result[name] = {
                single(keys, key, inner + "{}"): single(values, element, inner) for key, element in item.items()
            }
        elif not field.is_repeated:
            result[name] = single(field, item, inner)
        elif isinstance(item, list | tuple):
            result[name] = [single(field, element, inner) for element in item]
    return result
