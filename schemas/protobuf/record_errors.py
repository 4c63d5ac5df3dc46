"""Finds the field that makes a record invalid. The library's own errors name no field, or quote values. Pure."""

import re
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf import json_format, message_factory
from google.protobuf.message import DecodeError

from ..schema import InvalidRecordError
from .descriptors import Field, is_map, type_name, unknown_numbers
from .wire import split_fields

JSON_ERRORS: Final = (json_format.Error, DecodeError, ValueError, TypeError, LookupError, AttributeError, OverflowError)
"""All that `json_format` raises for values that do not fit."""
_DEPTH_MAX: Final = 100
_BASE64: Final = re.compile(r"[A-Za-z0-9+/_-]*={0,2}")
_OWN_JSON: Final = re.compile(r"google\.protobuf\.(Any|Duration|FieldMask|Struct|Timestamp|\w*Value)")


def new_message(descriptor: Any) -> Any:
    return message_factory.GetMessageClass(descriptor)()


def to_json(message: Any) -> Any:
    pool = message.DESCRIPTOR.file.pool
    return json_format.MessageToDict(message, preserving_proto_field_name=True, descriptor_pool=pool)


def from_json(descriptor: Any, value: Any) -> Any:
    return json_format.ParseDict(value, new_message(descriptor), descriptor_pool=descriptor.file.pool)


def why_unreadable(descriptor: Any, data: bytes, path: str, depth: int = 0) -> str:
    """Explains why the library could not parse these bytes."""
    for number, field_bytes, content in split_fields(data):
        try:
            new_message(descriptor).MergeFromString(field_bytes)
        except DecodeError, UnicodeError:
            field = descriptor.fields_by_number.get(number)
            if field is None:
                break
            if depth == _DEPTH_MAX:
                return f"{path.partition('.')[0]} is nested too deeply"
            if field.message_type and content is not None:
                return why_unreadable(field.message_type, content, f"{path}.{field.name}", depth + 1)
            return f"{path}.{field.name} is truncated or is not a valid {type_name(field)}"
    return f"{path} has bytes that are not a field"


def _messages_in(message: Any, path: str) -> Iterator[tuple[Any, str]]:
    """Yields a message and all inside it. Paths leave out the keys of maps, which are values."""
    yield message, path
    for field, value in message.ListFields():
        if is_map(field):
            inner = value.values() if field.message_type.fields_by_number[2].message_type else ()
        else:
            inner = () if not field.message_type else value if field.is_repeated else [value]
        for child in inner:
            yield from _messages_in(child, f"{path}.{field.name}")


def check_message(outermost: Any, name: str) -> None:
    """Refuses what the library tolerates: unknown fields, missing required ones, and proto2's broken strings."""
    is_complete = outermost.IsInitialized()
    for message, path in _messages_in(outermost, name):
        for number in unknown_numbers(message):
            if field := message.DESCRIPTOR.fields_by_number.get(number):
                raise InvalidRecordError(f"{path}.{field.name} is not a valid {type_name(field)}")
            raise InvalidRecordError(f"{path} has a field {number}, which is not in the schema")
        for field in () if is_complete else message.DESCRIPTOR.fields:
            if field.is_required and not message.HasField(field.name):
                raise InvalidRecordError(f"{path}.{field.name} is required and missing")
        for field, value in message.ListFields():
            strings = () if field.type != Field.TYPE_STRING else value if field.is_repeated else [value]
            if any(isinstance(string, bytes) for string in strings):
                raise InvalidRecordError(f"{path}.{field.name} is not a valid string")


def why_no_json(outermost: Any, name: str) -> str:
    """Explains why the library could not turn a message into JSON."""
    for message, path in _messages_in(outermost, name):
        kind = message.DESCRIPTOR.full_name
        try:
            if _OWN_JSON.fullmatch(kind):
                to_json(message)
        except JSON_ERRORS:
            if kind == "google.protobuf.Any":
                return f"{path} is an Any whose content is damaged or has a type that is not in the schema"
            return f"{path} is not a valid {kind}"
    return f"{name} cannot be written as JSON"


def json_leaves(descriptor: Any, value: Any, path: str) -> Iterator[tuple[Any, Any, str]]:
    """Checks the objects and lists of a JSON value. Yields the rest in pieces for `from_json`, each with its error."""
    if _OWN_JSON.fullmatch(descriptor.full_name):
        yield descriptor, value, f"{path} is not a valid {descriptor.full_name}"
        return
    if not isinstance(value, dict):
        raise InvalidRecordError(f"{path} must be an object")
    fields = {name: field for field in descriptor.fields for name in (field.json_name, field.name)}
    taken: dict[str, str] = {}
    for key, item in value.items():
        field = fields.get(key)
        inner = f"{path}.{str(key)[:100]}"
        if field is None and not (str(key).startswith("[") and descriptor.extension_ranges):
            raise InvalidRecordError(f"{inner} is not in the schema")
        if field is None:
            yield descriptor, {key: item}, f"{inner} is not an extension, or does not fit its type"
        elif item is not None:
            slot = (field.containing_oneof or field).name
            if taken.setdefault(slot, key) != key:
                raise InvalidRecordError(f"{inner} and {taken[slot]} cannot both be set")
            yield from _field_leaves(field, item, inner)


def _field_leaves(field: Any, value: Any, path: str) -> Iterator[tuple[Any, Any, str]]:
    kind = field
    items = [value]
    if is_map(field):
        if not isinstance(value, dict):
            raise InvalidRecordError(f"{path} must be an object")
        kind = field.message_type.fields_by_number[2]
        items = list(value.values())
    elif field.is_repeated:
        if not isinstance(value, list):
            raise InvalidRecordError(f"{path} must be a list")
        items = value
    for item in items:
        if kind.message_type:
            yield from json_leaves(kind.message_type, item, path)
        elif kind.type == Field.TYPE_BYTES and not _BASE64.fullmatch(str(item)):  # the library skips other characters
            raise InvalidRecordError(f"{path} is not valid bytes; write them in Base64")
    yield field.containing_type, {field.name: value}, f"{path} is not a valid {type_name(field)}"
