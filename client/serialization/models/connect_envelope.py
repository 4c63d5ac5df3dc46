"""Reads the JSON of Kafka Connect's JsonConverter, in which a record is an object of its `schema` and its `payload`.

A class that ignores unknown fields would otherwise take such a record for one without any of its fields.
"""

import base64
import json
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

from .model import DataModel, Model
from .places import Place, places_in, wants_decimal
from .semantic_types import DECIMAL, conversion_for, converted
from .unions import check_tags

_KEYS: Final = {"schema", "payload"}
_THIRD_BYTES: Final = {bytes([byte]) for byte in b'sp{" \t\r\n'}
"""Those that an envelope can have. Most records are ruled out by this, in less time than a pattern takes."""


def plain_decoder(model: Model) -> Callable[[bytes], Any]:
    """Returns the function that reads a record without a schema id."""
    root = model.places[0]
    decode = model.decode
    fields = {name for shape in root.classes for name in shape.fields}
    is_envelope_itself = fields >= _KEYS or fields == {"payload"}
    if not isinstance(model, DataModel) or not root.classes or is_envelope_itself:
        return decode
    first_keys = "|".join(_KEYS - fields)
    may_be_envelope = re.compile(rf'\s*\{{\s*"(?:{first_keys})"'.encode()).match

    def decode_plain(data: bytes) -> Any:
        if data[2:3] not in _THIRD_BYTES or not may_be_envelope(data):
            return decode(data)
        record = json.loads(data, parse_float=Decimal)
        if not _is_envelope(record):
            return decode(data)
        payload = record["payload"]
        describes_payload = isinstance(payload, dict) and (fields - _KEYS) & payload.keys()
        if "payload" in fields and not describes_payload:  # the rows of an outbox also have a field of this name
            return decode(data)
        return _read_payload(model, payload, record["schema"] or {})

    return decode_plain


def _is_envelope(record: dict[str, Any]) -> bool:
    schema = record.get("schema")
    return record.keys() == _KEYS and (schema is None or (isinstance(schema, dict) and "type" in schema))


def _read_payload(model: DataModel, payload: Any, schema: dict[str, Any]) -> Any:
    if payload is None:
        if not model.allows_none:
            raise ValueError("it is a tombstone of Kafka Connect; to allow that, add `| None` to the type")
        return None
    model.check_json()
    content = _content(payload, schema, model.places[:1], "payload")
    check_tags(content, model.places[0])
    return model.from_python(content)


def _content(value: Any, schema: dict[str, Any], places: list[Place], path: str) -> Any:
    """Returns a part of the payload in Python's classes. Its schema is empty if the record has none."""
    if value is None:
        return None
    is_numeric_decimal = schema.get("name") == DECIMAL and not isinstance(value, str)  # `decimal.format=NUMERIC`
    content = _wire_content(value, schema, places, path)
    convert = None if is_numeric_decimal else conversion_for(schema.get("name"), schema.get("parameters"), places)
    return content if convert is None else converted(convert, content, path)


def _wire_content(value: Any, schema: dict[str, Any], places: list[Place], path: str) -> Any:
    match schema.get("type"), value:
        case "map", list():  # its keys are not strings
            return _wire_content(dict(value), schema, places, path)
        case _, dict():
            fields = {field["field"]: field for field in schema.get("fields", ())}
            other_fields = schema.get("values", {})
            return {
                key: _content(item, fields.get(key, other_fields), places_in(places, key), f"{path}.{key}")
                for key, item in value.items()
            }
        case _, list():
            items = schema.get("items", {})
            return [_content(item, items, places_in(places, index), f"{path}[]") for index, item in enumerate(value)]
        case "bytes", str():
            return converted(base64.b64decode, value, path)
        case "float" | "double", "NaN" | "Infinity" | "-Infinity":
            return float(value)
        case _, Decimal() if not wants_decimal(places):
            return float(value)
    return value
