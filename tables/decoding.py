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
    """Returns True if there are values, and all of them begin like a schema id."""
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
        self._topic = topic
        self._prefix = prefix
        self._on_error = on_error
        self._key = _Contents(topic, "key", registry, None, timezone)
        self._value = _Contents(topic, "value", registry, None if schema is None else _given(schema), timezone)
        self._learn(pa.RecordBatch.from_pylist([], RAW) if sample is None else sample)

    def _learn(self, raw: pa.RecordBatch) -> None:
        self._key.learn(raw)
        self._value.learn(raw)
        key_types = {field.name: field.type for field in self._key.type}  # several, if the versions cannot be united
        own = {self._prefix + name: arrow_type for name, arrow_type in (OWN | key_types).items()}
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

        :raises InvalidRecordError: a record is bad, and `on_error` is "raise"
        """
        keys, key_errors = self._key.decode(raw, self._on_error)
        values, value_errors = self._value.decode(raw, self._on_error)
        errors = value_errors | key_errors
        if errors and self._on_error == "raise":
            raise self._first_error(raw, errors)

        for row, problem in key_errors.items():  # no column has the bytes of a bad key
            errors[row] = f"{problem}; it is 0x{raw['_key'][row].as_py().hex()}"
        if errors:
            messages = pa.array([errors.get(row) for row in range(len(raw))], pa.string())
        else:
            messages = pa.nulls(len(raw), pa.string())

        fields = []
        undecoded = raw["_value"]
        if values is not None:  # a good row has only its fields, and a bad row has only its bytes
            if key_errors:
                values = pc.if_else(messages.is_null(), values, None)
            fields = values.flatten()
            undecoded = pc.if_else(messages.is_valid(), undecoded, None) if errors else pa.nulls(len(raw), pa.binary())

        own = {name: raw[f"_{name}"] for name in ("partition", "offset", "timestamp", "key", "headers")}
        own["deleted"] = raw["_value"].is_null()
        own["error"] = messages
        own["value"] = undecoded
        if keys is not None:
            own.update(zip(keys.type.names, keys.flatten(), strict=True))
        return pa.RecordBatch.from_arrays([*fields, *own.values()], schema=self.schema)

    def _first_error(self, raw: pa.RecordBatch, errors: dict[int, str]) -> InvalidRecordError:
        row = min(errors)
        place = f"partition {raw['_partition'][row]}, offset {raw['_offset'][row]}"
        error = InvalidRecordError(f"{self._topic}, {place}: {errors[row]}")
        error.add_note('With on_error="keep", such records become rows with the columns _error and _value.')
        return error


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
        arrow_schema = pa.ipc.read_schema(pa.py_buffer(self.schema))
        return cast(Columns, module.columns_of_type(pa.struct(arrow_schema), timezone))


def _given(schema: Any) -> _Writer:
    """Returns the writer for the argument `schema` of a scan."""
    if hasattr(schema, "__arrow_c_schema__"):  # also a schema of polars
        return _Writer(pa.schema(schema).serialize().to_pybytes())
    if hasattr(schema, "DESCRIPTOR"):
        file_schema, indexes = cast(Any, format_of(SchemaType.PROTOBUF)).schema_of_message(schema)
        return _Writer(file_schema, tuple(indexes))
    with suppress(TypeError):
        return _Writer(Schema(SchemaType.AVRO, schema if isinstance(schema, str) else json.dumps(schema)))
    raise InvalidSchemaError("schema must be an Arrow schema, an Avro schema, or the class of a Protobuf message")


def _messages(schema: Schema | bytes) -> dict[tuple[int, ...], str]:
    """Returns the names of a Protobuf schema's messages by their indexes. Other schemas have none."""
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
        self._subject = subject_of(topic, part)
        self._registry = registry
        self._given = given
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
        """Returns False if `learn` may find something new in these records."""
        return self._writers_in(raw).keys() <= self._seen.keys() and not self._to_infer(raw)

    def learn(self, raw: pa.RecordBatch) -> None:
        """Adds the subject's versions, the other schemas that the records name, and the fields of plain JSON."""
        self._fetch_versions()
        self._seen |= self._writers_in(raw)
        self._add_versions()
        if self._versions or self._part == "value":
            for writer, schema_id in self._seen.items():
                with suppress(InvalidSchemaError):
                    self._add(self._union, writer, f"id{schema_id}")
        if values := self._to_infer(raw):
            self._infer(values)
        self.type = self._union.field().type

    def _fetch_versions(self) -> None:
        """Fetches the versions of the subject that are not known yet, including deleted ones."""
        if self._registry is None:
            return
        path = path_of("subjects", self._subject, "versions")
        with expected_shape():
            numbers = set(self._registry.find(path, deleted=True) or ())
            for number in numbers - self._versions.keys():
                version = self._registry.get(f"{path}/{number:d}", deleted=True)
                if schema := self._schema(version["id"]):
                    self._versions[number] = schema

    def _add_versions(self) -> None:
        """Adds the columns of all versions. For Protobuf, it takes the messages that records use, or else the first."""
        used_names = {_messages(writer.schema).get(writer.indexes) for writer in self._seen}
        for number, schema in sorted(self._versions.items()):
            used_indexes = [indexes for indexes, name in _messages(schema).items() if name in used_names]
            for indexes in used_indexes or [(0,)]:
                with suppress(InvalidSchemaError):  # only its records fail
                    self._add(self._union, _Writer(schema, indexes), f"v{number}", renames=True)

    def _infer(self, values: list[bytes]) -> None:
        """Adds the columns of plain JSON, as these values and the earlier examples show them."""
        examples = self._examples + values
        self._examples = examples[-_EXAMPLES_MAX:]
        json_format: Any = format_of(SchemaType.JSON)
        if struct_type := json_format.infer(pa.array(examples, pa.binary())):
            self._plain = _given(pa.schema(struct_type))
            self._add(self._union, self._plain, f"v{len(self._union.sources) + 1}")

    def _to_infer(self, raw: pa.RecordBatch) -> list[bytes]:
        """Returns the values without an id if they are the first, or if one does not fit the JSON seen so far."""
        is_other_format = not self._plain and (self._union.sources or self._examples)
        if self._part == "key" or self._given or is_other_format:
            return []
        chunks = [group.whole.data for group in by_schema(raw, "value") if not group.schema_id]
        data = pa.chunked_array(chunks, pa.binary())
        if self._plain:
            with suppress(InvalidRecordError):
                for chunk in chunks:
                    self._columns_of(self._plain).decode(chunk)
                return []
        return cast(list[bytes], data.to_pylist())

    def _add(self, union: Column, writer: _Writer, suffix: str, *, renames: bool = False) -> None:
        """Adds a writer's fields to the union. A key, or a value without fields, is a single column."""
        if writer in union.sources:
            return
        arrow_type = self._columns_of(writer).type
        if self._part == "key" or not pa.types.is_struct(arrow_type):
            arrow_type = pa.struct({self._part: arrow_type})
        message = _messages(writer.schema).get(writer.indexes, "")
        union.add(pa.field("", arrow_type), Version(writer, suffix, message, renames))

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
        """Returns the writers that the records name, each with its id."""
        if not (self._versions or self._seen):  # then a few bytes that look like an id are probably just bytes
            named_count = sum(len(group.whole.rows) for group in by_schema(raw, self._part) if group.schema_id)
            total_count = len(raw) - raw[f"_{self._part}"].null_count
            if self._given or 2 * named_count <= total_count:
                return {}
        return {
            writer: schema_id for schema_id, writer, _ in self._groups(raw) if schema_id and isinstance(writer, _Writer)
        }

    def _groups(self, raw: pa.RecordBatch) -> Iterator[tuple[SchemaId | None, _Writer | str, Group]]:
        """Yields each schema id with its writer and its rows. If there is no writer, a string says why."""
        for schema_id, group, whole in by_schema(raw, self._part):
            schema = self._schema(schema_id) if schema_id and (self._versions or not self._given) else None
            if schema is None:
                problem = f"names schema {schema_id}, which the registry lacks" if schema_id else "has no schema id"
                yield None, self._plain or problem, whole
            elif schema.type is not SchemaType.PROTOBUF:
                yield schema_id, _Writer(schema), group
            else:
                for indexes, message_group in by_message(group):
                    writer = _Writer(schema, indexes) if indexes in _messages(schema) else _NO_MESSAGE
                    yield schema_id, writer, message_group

    def decode(self, raw: pa.RecordBatch, on_error: OnError) -> tuple[pa.Array | None, dict[int, str]]:
        """Returns an array with a struct for each row, and the problems of bad rows by their numbers.

        If `on_error` is "raise", only the first problem of each group is looked for.
        """
        if not self.type.num_fields:
            return None, {}
        errors: dict[int, str] = {}
        row_arrays = []
        value_arrays = []
        for schema_id, writer, group in self._groups(raw):
            for rows, outcome in self._pieces(writer, group):
                if isinstance(outcome, str):
                    schema = f" (schema {schema_id})" if schema_id else ""
                    errors |= dict.fromkeys(rows.to_pylist(), f"the {self._part}{schema} {outcome}")
                    if on_error == "raise":
                        break
                else:
                    row_arrays.append(rows)
                    value_arrays.append(outcome)

        if not value_arrays:
            return pa.nulls(len(raw), self.type), errors
        if len(value_arrays) == 1 and len(value_arrays[0]) == len(raw):
            return value_arrays[0], errors
        # For each row, the index of its value, or null if it has none.
        value_indexes = pc.inverse_permutation(pa.concat_arrays(row_arrays), max_index=len(raw) - 1)
        return pa.concat_arrays(value_arrays).take(value_indexes), errors

    def _admit(self, writer: _Writer) -> _Writer | str:
        """Adds a new writer and returns it, if the columns can hold its records. Otherwise it returns the problem."""
        trial = copy.deepcopy(self._union)
        try:
            self._add(trial, writer, "")
        except InvalidSchemaError as error:
            return f"has a schema that cannot be used: {error}"
        if trial.field().type != self.type:
            return _TOO_NEW
        self._union = trial
        return writer

    def _pieces(self, writer: _Writer | str, group: Group) -> Iterator[tuple[pa.Array, pa.Array | str]]:
        """Yields row numbers with their values, or with their problem. It finds bad records by halving."""
        if isinstance(writer, _Writer) and writer not in self._union.sources:
            writer = self._admit(writer)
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
