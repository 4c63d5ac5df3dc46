"""Turns batches of undecoded records into rows with one schema, however many schemas the records were written with."""

from __future__ import annotations

import copy
import json
import logging
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, Literal, NamedTuple, cast

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.registry_client import RegistryClient, RegistryError, expected_shape, path_of
from ..schemas.resolver import Resolver
from ..schemas.schema import InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from ..schemas.wire_format import Part, SchemaId, subject_of
from .formats import Columns, format_of
from .framing import Group, by_message, by_schema
from .raw import OWN, RAW
from .versions import Column, Version

OnError = Literal["raise", "keep"]
_EXAMPLES_MAX: Final = 5000
_SCHEMA_NOT_FOUND: Final = 40403
_NO_MESSAGE: Final = "does not begin with the indexes of one of its schema's messages"
NO_REGISTRY: Final = (
    "The values of %s seem to name schemas, but no registry is known. Pass registry_url, or set KLAMM_REGISTRY_URL."
)
_TOO_NEW: Final = "has fields or types that the columns lack; scan again, if need be with a larger sample_size"


def seem_to_name_schemas(values: pa.Array | pa.ChunkedArray) -> bool:
    """True if there are values, and all of them begin like a schema id."""
    return bool(pc.all(pc.starts_with(values, b"\0\0")).as_py())


class Decoder:
    """Decodes the records of one topic. It can be pickled. Each thread needs its own copy, from `copy.deepcopy`.

    :param schema: for values without an id: an Arrow schema (of JSON), an Avro schema, or a Protobuf message class
    :param sample: records that show which Protobuf messages and further schemas are used, or the fields of plain JSON
    :raises RegistryError: the registry does not answer; the methods raise it too
    :raises InvalidSchemaError: `schema` cannot be used, or a field has the name of a column such as `_offset`
    """

    def __init__(
        self,
        topic: str,
        registry: RegistryClient | None,
        *,
        schema: Any = None,
        prefix: str = "_",
        on_error: OnError = "raise",
        timezone: str | None = None,
        sample: pa.RecordBatch | None = None,
    ) -> None:
        if on_error not in ("raise", "keep"):
            raise ValueError(f'on_error must be "raise" or "keep", not {on_error!r}')
        if timezone is not None:
            pc.assume_timezone(pa.array([0], pa.timestamp("s")), timezone)  # refuses an unknown name
        if not (registry or schema) and sample and seem_to_name_schemas(sample["_value"]):
            logging.getLogger(__name__).warning(NO_REGISTRY, topic)
        self._topic, self._prefix, self._on_error = topic, prefix, on_error
        self._key = _Contents(topic, "key", registry, None, timezone)
        self._value = _Contents(topic, "value", registry, None if schema is None else _given(schema), timezone)
        self._learn(pa.RecordBatch.from_pylist([], RAW) if sample is None else sample)

    def _learn(self, raw: pa.RecordBatch) -> None:
        self._key.learn(raw)
        self._value.learn(raw)
        keys = {each.name: each.type for each in self._key.type}  # several, if the versions cannot be united
        own = {self._prefix + name: of for name, of in (OWN | keys).items()}
        if taken := own.keys() & self._value.type.names:
            raise InvalidSchemaError(
                f"{self._topic} has a field named {min(taken)}; choose another prefix, such as 'kafka_'"
            )
        self.schema = pa.schema([*self._value.type, *own.items()])

    def extended_for(self, raw: pa.RecordBatch) -> Decoder:
        """Returns this decoder, or a new one that knows the schemas and JSON fields in `raw`; `schema` may be equal."""
        if self._key.knows(raw) and self._value.knows(raw):
            return self
        extended = copy.deepcopy(self)
        extended._learn(raw)
        return extended

    def decode(self, raw: pa.RecordBatch) -> pa.RecordBatch:
        """Returns one row for each record.

        :raises InvalidRecordError: one is bad, and `on_error` is "raise"
        """
        count, content = raw.num_rows, raw["_value"]
        keys, key_errors = self._key.decode(raw, self._on_error)
        values, errors = self._value.decode(raw, self._on_error)
        errors |= key_errors
        if errors and self._on_error == "raise":
            place = f"partition {raw['_partition'][min(errors)]}, offset {raw['_offset'][min(errors)]}"
            error = InvalidRecordError(f"{self._topic}, {place}: {errors[min(errors)]}")
            error.add_note('With on_error="keep", such records become rows with the columns _error and _value.')
            raise error
        messages = pa.nulls(count, pa.string())
        if errors:
            # No column has the bytes of a bad key.
            errors |= {row: f"{why}; it is 0x{raw['_key'][row].as_py().hex()}" for row, why in key_errors.items()}
            messages = pa.array([errors.get(row) for row in range(count)], pa.string())
        fields, undecoded = [], content
        if values is not None:
            fields = (pc.if_else(messages.is_null(), values, None) if key_errors else values).flatten()
            undecoded = pc.if_else(messages.is_valid(), content, None) if errors else pa.nulls(count, pa.binary())
        own = {name: raw[f"_{name}"] for name in ("partition", "offset", "timestamp", "key", "headers")}
        own |= {"deleted": content.is_null(), "error": messages, "value": undecoded}
        if keys is not None:
            own.update(zip(keys.type.names, keys.flatten(), strict=True))
        return pa.RecordBatch.from_arrays([*fields, *own.values()], schema=self.schema)


class _Writer(NamedTuple):
    """What records were written with: a schema, or for plain JSON a serialized Arrow schema."""

    schema: Schema | bytes
    indexes: tuple[int, ...] = (0,)

    def columns(self, timezone: str | None) -> Columns:
        if isinstance(self.schema, Schema) and self.schema.type is not SchemaType.JSON:
            return format_of(self.schema.type).columns(self.schema, self.indexes)
        module: Any = format_of(SchemaType.JSON)
        if isinstance(self.schema, Schema):
            return cast(Columns, module.columns(self.schema, timezone=timezone))
        return cast(Columns, module.columns_of_type(pa.struct(pa.ipc.read_schema(pa.py_buffer(self.schema))), timezone))


def _given(schema: Any) -> _Writer:
    if hasattr(schema, "__arrow_c_schema__"):  # also a schema of polars
        return _Writer(pa.schema(schema).serialize().to_pybytes())
    if hasattr(schema, "DESCRIPTOR"):
        found, indexes = cast(Any, format_of(SchemaType.PROTOBUF)).schema_of_message(schema)
        return _Writer(found, tuple(indexes))
    with suppress(TypeError):
        return _Writer(Schema(SchemaType.AVRO, schema if isinstance(schema, str) else json.dumps(schema)))
    raise InvalidSchemaError("schema must be an Arrow schema, an Avro schema, or the class of a Protobuf message")


def _messages(schema: Schema | bytes) -> dict[tuple[int, ...], str]:
    if isinstance(schema, Schema) and schema.type is SchemaType.PROTOBUF:
        from ..schemas.protobuf.files import load
        from ..schemas.protobuf.records import message_names

        with suppress(InvalidSchemaError):
            return message_names(load(schema, for_records=True))
    return {}


class _Contents:
    """Decodes either the keys or the values. While `type` has no fields, they stay bytes."""

    def __init__(
        self, topic: str, part: Part, registry: RegistryClient | None, given: _Writer | None, timezone: str | None
    ) -> None:
        self._timezone = timezone
        self._part: Part = part
        self._subject, self._registry, self._given = subject_of(topic, part), registry, given
        self._plain = given  # for records without an id
        self._examples: list[bytes] = []  # the records from which it was inferred
        self._versions: dict[int, Schema] = {}
        self._schemas: dict[SchemaId, Schema] = {}
        self._seen: dict[_Writer, SchemaId] = {}
        self._columns: dict[_Writer, Columns] = {}
        self._union = Column(pa.field("", pa.struct([])))
        self.type = pa.struct([])
        if given is not None:
            self._add(self._union, given, "given")

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_columns": {}}

    def knows(self, raw: pa.RecordBatch) -> bool:
        """False if `learn` may find something new in these records."""
        return self._writers_in(raw).keys() <= self._seen.keys() and not self._to_infer(raw)

    def learn(self, raw: pa.RecordBatch) -> None:
        """Adds the subject's versions, the other schemas that the records name, and the fields of plain JSON."""
        if self._registry is not None:
            path = path_of("subjects", self._subject, "versions")
            with expected_shape():
                for number in set(self._registry.find(path, deleted=True) or ()) - self._versions.keys():
                    if schema := self._schema(self._registry.get(f"{path}/{number:d}", deleted=True)["id"]):
                        self._versions[number] = schema
        self._seen |= self._writers_in(raw)
        used = {_messages(each.schema).get(each.indexes) for each in self._seen}
        for number, schema in sorted(self._versions.items()):
            for indexes in [indexes for indexes, name in _messages(schema).items() if name in used] or [(0,)]:
                with suppress(InvalidSchemaError):  # only its records fail
                    self._add(self._union, _Writer(schema, indexes), f"v{number}", renames=True)
        for writer, schema_id in self._seen.items() if self._versions or self._part == "value" else ():
            with suppress(InvalidSchemaError):
                self._add(self._union, writer, f"id{schema_id}")
        if values := self._to_infer(raw):
            examples = self._examples + values
            self._examples = examples[-_EXAMPLES_MAX:]
            if found := cast(Any, format_of(SchemaType.JSON)).infer(pa.array(examples, pa.binary())):
                self._plain = _given(pa.schema(found))
                self._add(self._union, self._plain, f"v{len(self._union.sources) + 1}")
        self.type = self._union.field().type

    def _to_infer(self, raw: pa.RecordBatch) -> list[bytes]:
        """Returns the values without an id if they are the first, or if one does not fit the JSON seen so far."""
        if self._part == "key" or self._given or (not self._plain and (self._union.sources or self._examples)):
            return []
        data = pa.chunked_array([group.data for id_, _, group in by_schema(raw, "value") if not id_], pa.binary())
        with suppress(InvalidRecordError):
            if self._plain and all(len(self._columns_of(self._plain).decode(each)) for each in data.chunks):
                return []
        return cast(list[bytes], data.to_pylist())

    def _add(self, union: Column, writer: _Writer, suffix: str, *, renames: bool = False) -> None:
        if writer not in union.sources:
            of = self._columns_of(writer).type
            of = of if self._part == "value" and pa.types.is_struct(of) else pa.struct({self._part: of})
            message = _messages(writer.schema).get(writer.indexes, "")
            union.add(pa.field("", of), Version(writer, suffix, message, renames))

    def _columns_of(self, writer: _Writer) -> Columns:
        if writer not in self._columns:
            self._columns[writer] = writer.columns(self._timezone)
        return self._columns[writer]

    def _schema(self, schema_id: SchemaId) -> Schema | None:
        if schema_id not in self._schemas and self._registry is not None:
            try:
                self._schemas[schema_id] = Resolver(self._registry).schema(schema_id, self._subject)
            except RegistryError as error:
                if error.code != _SCHEMA_NOT_FOUND:
                    raise
        return self._schemas.get(schema_id)

    def _writers_in(self, raw: pa.RecordBatch) -> dict[_Writer, SchemaId]:
        if not (self._versions or self._seen):  # then a few bytes that look like an id are probably just bytes
            named = sum(len(group.rows) for schema_id, group, _ in by_schema(raw, self._part) if schema_id)
            if self._given or 2 * named <= len(raw) - raw[f"_{self._part}"].null_count:
                return {}
        return {writer: id_ for id_, writer, _ in self._groups(raw) if id_ and isinstance(writer, _Writer)}

    def _groups(self, raw: pa.RecordBatch) -> Iterator[tuple[SchemaId | None, _Writer | str, Group]]:
        """Yields the rows of each writer, or with the reason why they have none."""
        for schema_id, group, whole in by_schema(raw, self._part):
            schema = self._schema(schema_id) if schema_id and (self._versions or not self._given) else None
            if schema is None:
                problem = f"names schema {schema_id}, which the registry lacks" if schema_id else "has no schema id"
                yield None, self._plain or problem, whole
            elif schema.type is not SchemaType.PROTOBUF:
                yield schema_id, _Writer(schema), group
            else:
                for indexes, same in by_message(group):
                    yield schema_id, _Writer(schema, indexes) if indexes in _messages(schema) else _NO_MESSAGE, same

    def decode(self, raw: pa.RecordBatch, on_error: OnError) -> tuple[pa.Array | None, dict[int, str]]:
        """Returns a struct for each row, and why rows are bad. To raise an error, the first of each group suffices."""
        if not self.type.num_fields:
            return None, {}
        errors: dict[int, str] = {}
        pieces = []
        for schema_id, writer, group in self._groups(raw):
            for rows, found in self._pieces(writer, group):
                if not isinstance(found, str):
                    pieces.append((rows, found))
                    continue
                schema = f" (schema {schema_id})" if schema_id else ""
                errors |= dict.fromkeys(rows.to_pylist(), f"the {self._part}{schema} {found}")
                if on_error == "raise":
                    break
        if len(pieces) == 1 and len(pieces[0][1]) == len(raw):
            return pieces[0][1], errors
        if not pieces:
            return pa.nulls(len(raw), self.type), errors
        rows, values = map(pa.concat_arrays, zip(*pieces, strict=True))
        return values.take(pc.inverse_permutation(rows, max_index=len(raw) - 1)), errors

    def _pieces(self, writer: _Writer | str, group: Group) -> Iterator[tuple[pa.Array, pa.Array | str]]:
        """Yields rows with their values, or with their problem. It finds bad records by halving."""
        if isinstance(writer, _Writer) and writer not in self._union.sources:
            try:
                self._add(trial := copy.deepcopy(self._union), writer, "")
                self._union, writer = (trial, writer) if trial.field().type == self.type else (self._union, _TOO_NEW)
            except InvalidSchemaError as error:
                writer = f"has a schema that cannot be used: {error}"
        if isinstance(writer, str):
            yield group.rows, writer
            return
        try:
            array = self._columns_of(writer).decode(group.data)
            if self._part == "key" or not pa.types.is_struct(array.type):
                array = pa.StructArray.from_arrays([array], [self._part])
            yield group.rows, self._union.convert(array, writer, self.type)
        except (InvalidRecordError, pa.ArrowInvalid) as error:
            problem = str(error) if isinstance(error, InvalidRecordError) else "a widened column would change a value"
        else:
            return
        if half := len(group.rows) // 2:
            yield from self._pieces(writer, Group(group.rows[:half], group.data[:half]))
            yield from self._pieces(writer, Group(group.rows[half:], group.data[half:]))
        else:
            advice = "; infer from a larger sample_size" if writer == self._plain and not self._given else ""
            yield group.rows, f"cannot be decoded: {problem}{advice}"
