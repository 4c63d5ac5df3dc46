"""Writes and reads a user's type as Avro, with fastavro.

fastavro drops fields that the schema lacks, and takes a datetime without a zone for local time. So a record is read
back and compared before it is sent, unless it fits its schema exactly.
"""

from collections.abc import Callable
from datetime import date, time
from enum import Enum
from functools import partial
from io import BytesIO
from typing import Any

import fastavro

from ...client.serialization.models.comparison import fields_of
from ...client.serialization.models.model import DataModel
from ...client.serialization.models.unions import with_members_chosen
from ..avro.bare_bytes import from_avro, to_avro
from ..avro.model import INTEGERS, Type, is_default_of
from ..avro.parser import parse
from ..avro.records import AvroCodec
from ..schema import InvalidRecordError, Schema, SchemaType
from .avro_fit import Fits, exact_fit
from .avro_names import records_of, with_names
from .avro_values import Conversions, counted_type, default_of, for_fastavro

_SEQUENCES = (list, tuple, set, frozenset)


class AvroEvents:
    """The user's type in one schema. With `reader_schema`, Avro's rules for aliases and defaults apply to reading."""

    def __init__(self, model: DataModel, schema: Schema, reader_schema: Schema | None) -> None:
        self._model = model
        self._root = parse(schema).root
        self._parsed = for_fastavro(self._root)
        self._roots = [self._root]
        self._parsed_for_reader = None
        if reader_schema is not None and reader_schema.type is SchemaType.AVRO:
            reader_root = parse(reader_schema).root
            self._roots.append(reader_root)
            self._parsed_for_reader = for_fastavro(reader_root)
        self._strict_codec = AvroCodec(self._root)  # much slower, but has limits, and its errors name the field
        self._is_first = True
        types = _types_in(self._root)
        self._needs_limits = any(map(_is_unbounded, types))
        self._needs_classes = any(len(records_of(inner)) > 1 for inner in types)
        self._needs_names = self._needs_classes or any(len(place.classes) > 1 for place in model.places)
        # Without names, a record in a union looks like a map, and a default does not say which record it is.
        self._needs_names |= any(map(_has_several_objects, _types_in(*self._roots)))
        conversions = Conversions(with_names=self._needs_names)
        self._convert = conversions.plan(self._root, self._roots[-1], model.places[:1], self._root.root_path)
        self._bad_default = conversions.bad_default

    def encoder(self) -> Callable[[Any], bytes]:
        """Returns the function that writes a value."""
        return partial(self._encode, exact_fit(self._root))

    def _encode(self, fits_exactly: Fits, value: Any) -> bytes:
        model = self._model
        content = model.to_python(value)
        reads_back = self._is_first or self._needs_names or not fits_exactly(content)
        if reads_back:
            content = self._prepare(content, value)
        try:
            data = self._write(content)
            if reads_back:
                model.check_unchanged(value, self.decode(data), self._round_trip)
            elif model.may_change_values():
                model.check_unchanged(value, model.from_python(content), self._round_trip)
        except Exception:
            self._strict_codec.encode_python(content)  # raises a better error, if it finds the reason
            raise
        self._is_first = False
        return data

    def _prepare(self, content: Any, value: Any) -> Any:
        original = value if self._needs_classes else None
        return _prepared(content, original, self._root, self._root.root_path)

    def _write(self, content: Any) -> bytes:
        stream = BytesIO()
        fastavro.schemaless_writer(stream, self._parsed, content)
        return from_avro(stream.getvalue(), self._root)

    def _round_trip(self, value: Any) -> Any:
        content = self._prepare(self._model.to_python(value), value)
        return self.decode(self._write(content))

    def decode(self, data: bytes) -> Any:
        """Reads a value, and lets its type validate it."""
        if self._needs_limits:
            self._strict_codec.decode(data)
        data = to_avro(data, self._root)
        stream = BytesIO(data)
        try:
            content = fastavro.schemaless_reader(
                stream, self._parsed, self._parsed_for_reader, return_record_name=self._needs_names
            )
        except (ValueError, ArithmeticError) as error:
            if self._bad_default is None:
                raise
            raise InvalidRecordError(f"{error}; {self._bad_default}") from error  # fastavro does not name the field
        if stream.tell() < len(data):
            raise InvalidRecordError("it has more bytes than its schema says")
        if self._convert is not None:
            content = self._convert(content)
        if self._needs_names:
            content = with_members_chosen(with_names(content, self._roots), self._model.places[0])
        return self._model.from_python(content)


def _prepared(content: Any, original: Any, schema: Type, path: str) -> Any:
    """Returns the content in the form that fastavro needs.

    :param original: the object that the content was made from, whose class chooses among records; None if not known
    """
    kind = schema.kind
    if content is None:
        return None
    if kind == "record" and isinstance(content, dict):
        originals = _originals(original)
        prepared = dict(content)
        for name, field in schema.fields.items():
            if name in content:
                prepared[name] = _prepared(content[name], originals.get(name), field.type, f"{path}.{name}")
            elif is_default_of(field.default, field.type):  # fastavro would take the default of bytes for a string
                prepared[name] = default_of(field, with_names=True)
        return prepared
    if kind == "union":
        return _prepared_branch(content, original, schema, path)
    if kind == "array" and isinstance(content, _SEQUENCES):
        originals = _originals(original)
        return [
            _prepared(item, originals.get(index), schema.members[0], f"{path}[]") for index, item in enumerate(content)
        ]
    if kind == "map" and isinstance(content, dict):
        originals = _originals(original)
        return {
            _text(key): _prepared(item, originals.get(key), schema.members[0], path + "{}")
            for key, item in content.items()
        }
    if kind == "string":
        return content if type(content) is str else _text(content)
    if isinstance(content, Enum):
        content = content.value
    if counted := counted_type(schema):
        content = counted.count_of(content)
    # fastavro would write a larger number and read it back, but other readers cannot.
    if kind == "int" and type(content) is int and content not in INTEGERS["int"]:
        raise InvalidRecordError(f"{path} does not fit into the 32 bits of an int")
    return content


def _prepared_branch(content: Any, original: Any, union: Type, path: str) -> Any:
    branches = [branch for branch in union.members if branch.kind != "null"]
    if len(branches) > 1 and isinstance(content, dict):
        branches = _branches_for_object(content, type(original).__name__, union)
        if len(branches) != 1:
            raise InvalidRecordError(f"{path} is {union}; give its class the name of one of these records")
        return branches[0].branch_name, _prepared(content, original, branches[0], path)
    if len(branches) > 1 and isinstance(content, _SEQUENCES):
        branches = [branch for branch in branches if branch.kind == "array"]
    if len(branches) == 1:
        return _prepared(content, original, branches[0], path)
    return content.value if isinstance(content, Enum) else content


def _branches_for_object(content: dict[str, Any], class_name: str, union: Type) -> list[Type]:
    """Returns the best candidates. Left to itself, fastavro takes the first of two records with the same fields."""
    records = records_of(union)
    with_name = [record for record in records if record.name == class_name]
    with_fields = [record for record in with_name or records if record.fields.keys() == content.keys()]
    maps = [branch for branch in union.members if branch.kind == "map"]
    return with_fields or with_name or maps or records


def _originals(original: Any) -> dict[Any, Any]:
    """Returns the parts of an object by the names or indexes that they are written under."""
    if original is None:
        return {}
    if isinstance(original, dict):
        return original
    if isinstance(original, _SEQUENCES):
        return dict(enumerate(original))
    return {field.written_name: field.value for field in fields_of(original) or ()}


def _text(content: Any) -> str:
    if isinstance(content, Enum):
        content = content.value
    return content.isoformat() if isinstance(content, date | time) else str(content)


def _children(schema: Type) -> list[Type]:
    return [*schema.members, *(field.type for field in schema.fields.values())]


def _types_in(*roots: Type) -> set[Type]:
    """Returns these types, and all that they contain."""
    seen: set[Type] = set()
    waiting = list(roots)
    while waiting:
        schema = waiting.pop()
        if schema not in seen:
            seen.add(schema)
            waiting += _children(schema)
    return seen


def _has_several_objects(union: Type) -> bool:
    return sum(branch.kind in ("record", "map") for branch in union.members) > 1


def _is_unbounded(schema: Type) -> bool:
    """Returns True if a record's size does not limit its depth, or the number of its items."""
    inner_types = _types_in(*_children(schema))
    takes_no_bytes = all(inner.kind in ("null", "record", "fixed") and not inner.size for inner in inner_types)
    return schema in inner_types or (schema.kind == "array" and takes_no_bytes)
