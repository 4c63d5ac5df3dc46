"""Turns records into Protobuf's JSON mapping and back, with the field names of the .proto file."""

from collections import Counter
from typing import Any

from google.protobuf.message import DecodeError, Message

from ...base.exact_json import JsonNumber
from ..schema import InvalidRecordError, InvalidSchemaError
from . import record_errors
from .descriptors import Indexes, messages_of, qualified
from .files import LoadedFile
from .python_values import converted, from_python, to_python
from .record_errors import JSON_ERRORS
from .wire import NO_INDEXES_HINT, read_indexes, write_indexes


class MessageCodec:
    """For the bytes after the indexes."""

    def __init__(self, pool: Any, name: str) -> None:
        self._descriptor = pool.FindMessageTypeByName(name)
        self._name = self._descriptor.name

    def decode(self, data: bytes) -> Any:
        message = record_errors.new_message(self._descriptor)
        try:
            message.MergeFromString(data)
        except DecodeError, UnicodeError:
            raise InvalidRecordError(record_errors.why_unreadable(self._descriptor, data, self._name)) from None
        record_errors.check_message(message, self._name)
        try:
            return record_errors.to_json(message)
        except JSON_ERRORS:
            raise InvalidRecordError(record_errors.why_no_json(message, self._name)) from None

    def encode(self, value: Any) -> bytes:
        try:
            value = _with_plain_numbers(value)
            leaves = list(record_errors.json_leaves(self._descriptor, value, self._name))
        except RecursionError:
            raise InvalidRecordError(f"{self._name} is nested too deeply") from None
        try:
            message = record_errors.from_json(self._descriptor, value)
        except JSON_ERRORS:
            errors = (error for descriptor, leaf, error in leaves if not _fits(descriptor, leaf))
            raise InvalidRecordError(next(errors, f"{self._name} does not fit the schema")) from None
        record_errors.check_message(message, self._name)
        return bytes(message.SerializeToString(deterministic=True))

    def decode_python(self, data: bytes) -> Any:
        return converted(self._descriptor, self.decode(data), self._name, to_python)

    def encode_python(self, value: Any) -> bytes:
        if not isinstance(value, Message):
            return self.encode(converted(self._descriptor, value, self._name, from_python))
        data = value.SerializePartialToString()
        if self.decode(data) != record_errors.to_json(value):
            raise InvalidRecordError(f"the class of {self._name} has other fields than the schema")
        return data


def _with_plain_numbers(value: Any) -> Any:
    """`json_format` takes only ints and floats. An integer such as 9007199254740993.0 must not become a float."""
    if isinstance(value, JsonNumber):
        is_large_integer = value.is_finite() and 2**53 < value.copy_abs() < 2**64 and value == int(value)
        return int(value) if is_large_integer else float(value)
    if isinstance(value, dict):
        return {name: _with_plain_numbers(member) for name, member in value.items()}
    if isinstance(value, list):
        return [_with_plain_numbers(item) for item in value]
    return value


def _fits(descriptor: Any, value: Any) -> bool:
    try:
        record_errors.from_json(descriptor, value)
    except JSON_ERRORS:
        return False
    return True


def _counted_without_maps(names: dict[Indexes, str]) -> dict[Indexes, str]:
    """Renumbers the messages without the gaps that maps leave. Each must come before those inside it."""
    renumbered: dict[Indexes, Indexes] = {(): ()}
    counts: Counter[Indexes] = Counter()
    for indexes in names:
        outer = indexes[:-1]
        renumbered[indexes] = (*renumbered.get(outer, outer), counts[outer])
        counts[outer] += 1
    return {renumbered[indexes]: name for indexes, name in names.items()}


def message_names(loaded: LoadedFile) -> dict[Indexes, str]:
    """Returns the full name of the message that each of a record's possible indexes stand for."""
    names = {indexes: name for name, indexes, message in messages_of(loaded.file) if not message.options.map_entry}
    # Some serializers never count the entries of maps. Their indexes are tried where they can mean nothing else.
    return names | {indexes: name for indexes, name in _counted_without_maps(names).items() if indexes not in names}


class IndexedCodec:
    """For records that begin with the indexes of their message. It encodes `message`, or else the first one."""

    def __init__(self, loaded: LoadedFile, message: str) -> None:
        self._pool = loaded.pool
        self._names = message_names(loaded)
        self._codecs: dict[Indexes, MessageCodec] = {}
        if not self._names:
            raise InvalidSchemaError("the schema has no message")
        wanted = (message.removeprefix("."), qualified(loaded.file.package, message))
        candidates = [indexes for indexes, name in self._names.items() if name in wanted or not message]
        if not candidates:
            names = ", ".join(list(dict.fromkeys(self._names.values()))[:20])
            raise InvalidSchemaError(f"the schema has no message {message}; it has {names}")
        self.indexes = candidates[0]

    def decode(self, data: bytes) -> Any:
        codec, rest = self._split(data)
        return codec.decode(rest)

    def decode_python(self, data: bytes) -> Any:
        codec, rest = self._split(data)
        return codec.decode_python(rest)

    def encode_python(self, value: Any) -> bytes:
        """Encodes a value of Python's own types, or an instance of the message's class."""
        return write_indexes(self.indexes) + self._codec(self.indexes).encode_python(value)

    def encode(self, value: Any) -> bytes:
        return write_indexes(self.indexes) + self._codec(self.indexes).encode(value)

    def _split(self, data: bytes) -> tuple[MessageCodec, bytes]:
        indexes, start = read_indexes(data)
        if indexes not in self._names:
            raise InvalidRecordError(f"the record's indexes name no message of the schema {NO_INDEXES_HINT}")
        return self._codec(indexes), data[start:]

    def _codec(self, indexes: Indexes) -> MessageCodec:
        if indexes not in self._codecs:
            self._codecs[indexes] = MessageCodec(self._pool, self._names[indexes])
        return self._codecs[indexes]
