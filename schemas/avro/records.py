"""Turns Avro records into the JSON that people would write, and back.

A union's value stands alone, unless it would be taken for another branch: then it is `{"branch": value}`. fastavro
reads and writes the single values. Its functions for whole records tell neither the branch nor the field of an error.
"""

import contextlib
import json
import struct
from collections.abc import Iterator
from decimal import Decimal
from io import BytesIO
from typing import Any, Final, Literal

import fastavro
from fastavro.io.binary_decoder import BinaryDecoder
from fastavro.io.binary_encoder import BinaryEncoder

from ...base.exact_json import JsonNumber
from ..schema import BranchName, InvalidRecordError
from .bare_bytes import from_avro, to_avro
from .model import INTEGERS, NO_DEFAULT, Field, Type, is_default_of
from .printer import text_of
from .scalars import expectation, json_of, notation, raw_of, shown

EMPTY_ITEMS_MAX: Final = 100_000
"""Items such as null take no bytes, so a short record can claim billions of them."""

type _Form = Literal["json", "python", "default"]
_CONTAINERS: Final = {"record": dict, "map": dict, "array": list}
_LONG: Final = Type("long")
_STRING: Final = Type("string")


class AvroCodec:
    """The `Codec` of one schema."""

    def __init__(self, schema: Type) -> None:
        self._schema = schema
        self._for_fastavro: Any = None

    def decode(self, data: bytes) -> Any:
        """Decodes a record into JSON's types.

        :raises InvalidRecordError: the data does not fit, or there is more of it than the schema says
        """
        data = to_avro(data, self._schema)
        value, end, _ = self.decode_at(data, 0, len(data) + EMPTY_ITEMS_MAX)
        if end < len(data):
            raise InvalidRecordError("it has more bytes than its schema says")
        return value

    def decode_at(self, data: bytes, start: int, items_max: int) -> tuple[Any, int, int]:
        """Returns the value that begins at `start`, its end, and how many of the items it has not used."""
        reader = _Reader(data, items_max)
        reader.stream.seek(start)
        try:
            return reader.value(self._schema, self._schema.root_path), reader.stream.tell(), reader.items_left
        except RecursionError:
            raise InvalidRecordError("it is nested too deeply") from None

    def encode(self, value: Any) -> bytes:
        """Encodes a value of JSON's types. A missing field gets its default.

        :raises InvalidRecordError: the value does not fit
        """
        return self._encode(value, "json")

    def decode_python(self, data: bytes) -> Any:
        """Returns what a program gets from fastavro, or from confluent-kafka's deserializer."""
        self.decode(data)  # its errors name the field
        try:
            self._for_fastavro = self._for_fastavro or fastavro.parse_schema(json.loads(text_of(self._schema)))
            return fastavro.schemaless_reader(BytesIO(to_avro(data, self._schema)), self._for_fastavro, None)
        except (ValueError, ArithmeticError, fastavro.schema.SchemaParseException) as error:
            raise InvalidRecordError(f"fastavro cannot read it: {error}") from None

    def encode_python(self, value: Any) -> bytes:
        """Encodes a value of Python's own types. As in fastavro, `(name, value)` chooses the branch of a union."""
        return self._encode(value, "python")

    def _encode(self, value: Any, form: _Form) -> bytes:
        try:
            encoded = _encoded(value, self._schema, self._schema.root_path, form=form)
        except RecursionError:
            raise InvalidRecordError("it is nested too deeply") from None
        return from_avro(encoded, self._schema)


def encoded_default(field: Field) -> bytes:
    """Returns the default of a field in Avro's encoding. It must be a value of the field's type."""
    return _encoded(field.default, field.type, field.name, form="default")


class _Reader:
    def __init__(self, data: bytes, items_max: int) -> None:
        self.stream = BytesIO(data)
        self._decoder: Any = BinaryDecoder(self.stream)  # type: ignore[no-untyped-call]
        self.items_left = items_max

    def value(self, schema: Type, path: str) -> Any:
        match schema.kind:
            case "record":
                return {name: self.value(field.type, f"{path}.{name}") for name, field in schema.fields.items()}
            case "array":
                return [self.value(schema.members[0], f"{path}[]") for _ in self._items(path)]
            case "map":
                inner = path + "{}"
                return {self._scalar(_STRING, inner): self.value(schema.members[0], inner) for _ in self._items(path)}
            case "enum":
                return schema.symbols[self._index(len(schema.symbols), "symbol", path)]
            case "union":
                branch = schema.members[self._index(len(schema.members), "branch", path)]
                value = self.value(branch, path)
                return value if _stands_alone(value, branch, schema) else {BranchName(branch.branch_name): value}
        return self._scalar(schema, path)

    def _items(self, path: str) -> Iterator[int]:
        while count := self._scalar(_LONG, path):
            if count < 0:
                self._scalar(_LONG, path)  # the size of the block
            self.items_left -= abs(count)
            if self.items_left < 0:
                raise InvalidRecordError(f"{path} claims too many items")
            yield from range(abs(count))

    def _index(self, count: int, what: str, path: str) -> int:
        index: int = self._scalar(_LONG, path)
        if not 0 <= index < count:
            raise InvalidRecordError(f"{path} has a {what} that its schema does not have")
        return index

    def _scalar(self, schema: Type, path: str) -> Any:
        # fastavro has several kinds of errors for bytes that end too early.
        with contextlib.suppress(EOFError, TypeError, ValueError, OverflowError, KeyError, struct.error):
            if schema.kind == "fixed":
                raw = self._decoder.read_fixed(schema.size)
            elif schema.kind == "boolean":
                raw = {b"\0": False, b"\1": True}[self.stream.read(1)]
            else:
                raw = getattr(self._decoder, f"read_{_method(schema)}")()
            if schema.kind not in INTEGERS or raw in INTEGERS[schema.kind]:
                return shown(raw, schema)
        raise InvalidRecordError(f"{path} is truncated, or is not a valid {notation(schema) or schema.kind}")


def _encoded(value: Any, schema: Type, path: str, *, form: _Form = "json") -> bytes:
    """Returns the bytes of a value.

    A default is in Avro's own JSON: its bytes are Latin-1, and its logical types are not converted.
    """
    if schema.kind == "union":
        if form != "default":
            return _encoded_union(value, schema, path, form)
        branch = next(branch for branch in schema.members if is_default_of(value, branch))
        return _long(schema.members.index(branch)) + _encoded(value, branch, path, form="default")
    if schema.kind not in _CONTAINERS:
        return _encoded_scalar(value, schema, path, form)
    if _shape(value) is not _CONTAINERS[schema.kind]:
        raise InvalidRecordError(f"{path} must be {'a list' if schema.kind == 'array' else 'an object'}")
    content: Any = value
    if schema.kind == "record":
        return b"".join(_encoded_fields(content, schema, path, form))
    if schema.kind == "array":
        items = [_encoded(item, schema.members[0], f"{path}[]", form=form) for item in content]
    else:
        inner = path + "{}"
        items = [
            _encoded(key, _STRING, inner) + _encoded(item, schema.members[0], inner, form=form)
            for key, item in content.items()
        ]
    return (_long(len(items)) if items else b"") + b"".join(items) + b"\0"


def _encoded_fields(value: dict[str, Any], record: Type, path: str, form: _Form) -> Iterator[bytes]:
    if form != "default" and (unknown := value.keys() - record.fields.keys()):
        raise InvalidRecordError(f"{path} has no field {min(map(str, unknown))[:100]!r}")
    for name, field in record.fields.items():
        if name in value:
            yield _encoded(value[name], field.type, f"{path}.{name}", form=form)
        elif field.default is NO_DEFAULT:
            raise InvalidRecordError(f"{path}.{name} is missing, and has no default")
        elif is_default_of(field.default, field.type):
            yield _encoded(field.default, field.type, f"{path}.{name}", form="default")
        else:
            raise InvalidRecordError(f"{path}.{name} is missing, and its default is not a value of {field.type}")


def _encoded_scalar(value: Any, schema: Type, path: str, form: _Form) -> bytes:
    stream = BytesIO()
    try:
        value = json_of(value, schema) if form == "python" else value
        raw = (
            value.encode("latin-1")
            if form == "default" and schema.kind in ("bytes", "fixed")
            else raw_of(value, schema)
        )
        encoder = BinaryEncoder(stream)  # type: ignore[no-untyped-call]
        getattr(encoder, f"write_{_method(schema)}")(*([] if schema.kind == "null" else [raw]))
    except ValueError, ArithmeticError:
        raise InvalidRecordError(f"{path} must be {expectation(schema, is_python=form == 'python')}") from None
    return stream.getvalue()


def _encoded_union(value: Any, union: Type, path: str, form: _Form) -> bytes:
    errors = []
    for branch, content in _readings(value, union, form):
        try:
            return _long(union.members.index(branch)) + _encoded(content, branch, path, form=form)
        except InvalidRecordError as error:
            errors.append(str(error))
    raise InvalidRecordError(", or ".join(dict.fromkeys(errors))[:1000] or f"{path} must be {union}")


def _readings(value: Any, union: Type, form: _Form = "json") -> list[tuple[Type, Any]]:
    """Returns the branches that a value may be meant for, each with its content, in the order to try them."""
    named = []
    if isinstance(value, dict) and len(value) == 1:
        named = [(branch, value[branch.branch_name]) for branch in union.members if branch.branch_name in value]
    if isinstance(value, tuple) and len(value) == 2 and any(branch.branch_name == value[0] for branch in union.members):
        return [(branch, value[1]) for branch in union.members if branch.branch_name == value[0]]
    alike = [branch for branch in union.members if _CONTAINERS.get(branch.kind) is _shape(value)]
    plain = [(branch, value) for branch in sorted(alike, key=_rank) if (branch.kind == "null") == (value is None)]
    if isinstance(value, JsonNumber) and value != Decimal(repr(float(value))):  # a double would change its digits
        plain.sort(key=lambda reading: notation(reading[0]) != "decimal")
    if form != "python":
        return named + plain
    # A dict, a text or a number is what it seems to be, if any branch takes it that way.
    return sorted(plain, key=lambda reading: isinstance(value, str | int) and bool(notation(reading[0]))) + named


def _shape(value: Any) -> type | None:
    return dict if isinstance(value, dict) else list if isinstance(value, list | tuple) else None


def _rank(branch: Type) -> int:
    """Returns a key that sorts the preferred branches first.

    A number should not be rounded, nor a text taken for Base64, if another branch takes it as it is.
    """
    return {"double": 1, "float": 2, "bytes": 3, "fixed": 3}.get(branch.kind, 0)


def _stands_alone(value: Any, branch: Type, union: Type) -> bool:
    """Returns whether `encode` would pick the same branch without its name."""
    for other, content in _readings(value, union):
        if other is branch and content is value:
            return True
        with contextlib.suppress(InvalidRecordError):
            _encoded(content, other, "")
            break
    return False


def _long(number: int) -> bytes:
    return _encoded_scalar(number, _LONG, "", form="json")


def _method(schema: Type) -> str:
    return "utf8" if schema.kind == "string" else schema.kind
