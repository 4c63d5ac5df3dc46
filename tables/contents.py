"""Decodes either the keys or the values of a topic into one type, however many schemas they were written with."""

import copy
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast, override

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.schema import InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from ..schemas.wire_format import SchemaId
from .formats import BadRecordsError
from .formats.json_choices import Choices, Route, Sample, choose_times, decimals_in, times_in
from .formats.json_reader import JsonReader
from .formats.plain_json import PlainJson, infer
from .formats.times_of_day import check_times
from .framing import Group, SchemaGroup, by_connect_schema, by_message, by_schema
from .subject import Subject
from .versions import Column, Version, with_split_fields_renamed
from .writers import ConnectSchema, Reader, Writer, messages_of

if TYPE_CHECKING:
    from .formats.json import JsonColumns

_INFERRED: Final = Writer(b"")
_CHOSEN_FIELDS_MAX: Final = 4000
"""For the schemas that records choose, instead of the topic's subject. Each can take half of the free fields."""
JSON_OBJECT: Final = r"\A(?:\xef\xbb\xbf)?\s*\{(?s:.*)\}\s*\z"
_JSON_NULL: Final = r'\A\s*(?:null|\{\s*"schema"\s*:\s*null\s*,\s*"payload"\s*:\s*null\s*\})\s*\z'
"""Kafka Connect's JsonConverter reads both as a tombstone."""
_OBJECT_START: Final = r'\A(?:\xef\xbb\xbf)?\s*\{\s*["}]'
_SMALL_ID_START: Final = r"\A\x00\x00"
_NO_MESSAGE: Final = "does not begin with the indexes of one of its schema's messages"
_TOO_NEW: Final = "has fields or types that the columns lack; scan again, if need be with a larger sample_size"

type Problems = dict[int, str]
"""What is wrong with each bad row, by its number."""


def is_text(values: pa.Array) -> pa.Array:
    """Returns true for each value that begins neither like a JSON object nor like a schema id, and is not null."""
    has_format = pc.match_substring_regex(values, f"{_OBJECT_START}|{_SMALL_ID_START}|{_JSON_NULL}")
    return pc.invert(has_format).fill_null(False)


class Contents:
    """Decodes the keys or the values. If `type` has no fields, they stay bytes.

    :param given: for records without a schema id
    :param sample: records that show which further schemas are used, and the fields of plain JSON
    :param known: the columns that a table has for them
    :param inferred_count: how many fields of those were inferred from plain JSON
    :param messages: the Protobuf messages that a table's earlier records have used
    :param earlier: one for the same subject, whose work on the registry's schemas is used again
    """

    def __init__(
        self,
        subject: Subject,
        sample: pa.RecordBatch,
        *,
        given: Writer | None = None,
        timezone: str | None = None,
        known: pa.StructType | None = None,
        inferred_count: int = 0,
        messages: Collection[str] = (),
        earlier: Contents | None = None,
    ) -> None:
        self.subject = subject
        self._part = subject.part
        self.given = given
        self._timezone = timezone
        self._known = known
        self._messages = messages
        self.inferred_count = inferred_count
        self._selected: Collection[str] | None = None
        self._inferred: PlainJson | None = None
        self._refused: dict[Writer, str] = {}
        self._readers: dict[Writer, Reader] = {}
        if earlier is not None:
            self._readers = {writer: reader for writer, reader in earlier._readers.items() if writer.is_registered}
        self._choices: Choices = {}
        self.union = Column(pa.field("", pa.struct([])))
        self._learn(sample)
        self.type = self._columns_of(self.union)

    @override
    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_readers": {}}

    def select(self, names: Collection[str]) -> None:
        """Says that only these fields are needed, so that JSON's others are not decoded."""
        self._selected = names

    @property
    def writers(self) -> Collection[Writer]:
        """Those whose records have columns."""
        return cast(Collection[Writer], self.union.sources)

    @property
    def versions(self) -> list[Writer]:
        """The given schema and the versions of the subject, beginning with the oldest. Records choose none of them."""
        schemas = set(self.subject.versions.values())
        registered = [writer for writer in self.writers if writer.is_registered]
        return [writer for writer in registered if writer == self.given or writer.schema in schemas]

    @property
    def has_json(self) -> bool:
        """True if some records are decoded as JSON."""
        return any(isinstance(self._reader_of(writer), JsonReader) for writer in self.writers)

    @property
    def blank_names(self) -> Collection[str]:
        """The fields of plain JSON that have no column because they had no value."""
        return () if self._inferred is None else self._inferred.blank_names

    @property
    def is_limited(self) -> bool:
        """True if a field of plain JSON has no column because there are too many."""
        return self._inferred is not None and self._inferred.is_limited

    @property
    def has_values_without_fields(self) -> bool:
        """True if some schemas have fields, while the values of others are a single column."""
        return len({self._has_fields(self._reader_of(writer).type) for writer in self.writers}) > 1

    def writers_in(self, raw: pa.RecordBatch) -> list[Writer]:
        """Returns the writers of these records."""
        return [writer for _, writer, group in self._groups(raw) if isinstance(writer, Writer) and len(group.rows)]

    def types_in(self, raw: pa.RecordBatch) -> list[tuple[pa.StructType, pa.Array]]:
        """Returns the type of each schema of these decoded records, with its row numbers. Plain JSON has no schema."""
        groups: list[tuple[Writer, pa.Array]]
        if len(self.writers) == 1:  # the usual case needs no second look at the bytes
            groups = [(writer, pc.indices_nonzero(raw[f"_{self._part}"].is_valid())) for writer in self.writers]
        else:
            groups = [(writer, group.rows) for _, writer, group in self._groups(raw) if isinstance(writer, Writer)]
        return [
            (self._type_of(writer), rows)
            for writer, rows in groups
            if len(rows) and writer in self.writers and writer != _INFERRED
        ]

    # --- learning the columns ----------------------------------------------------------------------------------------

    def _learn(self, sample: pa.RecordBatch) -> None:
        groups = list(by_schema(sample, self._part))
        self.subject.update([group.schema_id for group in groups if group.schema_id])
        # Bytes can begin like an id by chance.
        named_count = sum(len(group.whole.rows) for group in groups if group.schema_id)
        is_mostly_named = self._part == "value" and 2 * named_count > sum(len(group.whole.rows) for group in groups)
        has_ids = bool(self.subject.versions) or (self.given is None and is_mostly_named)
        self._choose_types(groups if has_ids else [])
        if self.given is not None:
            self._add(self.union, self.given, "given")
        if self.subject.versions:
            self._add_versions(sample)
        elif self.given is None:
            if is_mostly_named:
                for schema_id, writer in self._named_writers(sample):
                    self._add_chosen(writer, f"id{schema_id}")
            self._add_json([group.whole for group in groups if not group.schema_id])

    def _choose_types(self, groups: list[SchemaGroup]) -> None:
        """Decides what JSON Schemas leave open: by the given schema, or else by the sample and the table."""
        if self.given is not None and self.given.is_arrow:
            given_type = self._type_of(self.given)
            self._choices = times_in(given_type) | decimals_in(given_type)
        if self._timezone is None:
            times = choose_times(self._json_samples(groups), self._known or pa.struct([]), self._choices)
            self._choices = times | self._choices
        self._readers = {writer: self._with_choices(writer, reader) for writer, reader in self._readers.items()}

    def _json_samples(self, groups: list[SchemaGroup]) -> Iterator[Sample]:
        """Yields the records of each JSON Schema, without those that are strays in a subject with versions."""
        versions = self.subject.versions.values()
        for schema_id, payloads, _ in groups:
            schema = self.subject.schema(schema_id) if schema_id else None
            if schema is not None and schema.type is SchemaType.JSON and (schema in versions or not versions):
                with suppress(InvalidSchemaError):  # only its records fail
                    reader = cast("JsonColumns", self._reader_of(Writer(schema)))
                    yield Sample(reader, self._route_to(reader), payloads.data)

    def _with_choices(self, writer: Writer, reader: Reader) -> Reader:
        if isinstance(writer.schema, Schema) and writer.schema.type is SchemaType.JSON:
            return cast("JsonColumns", reader).with_choices(self._choices, self._route_to(reader))
        return reader

    def _route_to(self, reader: Reader) -> Route:
        """Returns the route to a whole record among the columns."""
        return () if self._has_fields(reader.type) else (self._part,)

    def _named_writers(self, sample: pa.RecordBatch) -> list[tuple[SchemaId, Writer]]:
        return [
            (schema_id, writer)
            for schema_id, payloads, _ in by_schema(sample, self._part)
            if schema_id and (schema := self.subject.schema(schema_id))
            for writer, _ in _by_writer(schema, payloads)
            if isinstance(writer, Writer)
        ]

    def _add_versions(self, sample: pa.RecordBatch) -> None:
        """Adds the columns of all versions. For Protobuf, it takes the messages that records use, or else the first."""
        used_names = {writer.message for _, writer in self._named_writers(sample)}.union(self._messages)
        for number, schema in sorted(self.subject.versions.items()):
            used_indexes = [indexes for indexes, name in messages_of(schema).items() if name in used_names]
            for indexes in used_indexes or [(0,)]:
                with suppress(InvalidSchemaError):  # only its records fail
                    self._add(self.union, Writer(schema, indexes), f"v{number}", renames=True)

    def _add_json(self, groups: list[Group]) -> None:
        """Adds the columns of Connect's JSON and of plain JSON, unless these records seem to be other bytes."""
        by_head = [pair for group in groups for pair in by_connect_schema(group)]
        connect_count = sum(len(group.rows) for head, group in by_head if head)
        plain = pa.concat_arrays([pa.array([], pa.binary()), *(group.data for head, group in by_head if not head)])
        if not self._is_json(connect_count, plain):
            return
        for head, _ in by_head:
            if head:
                self._add_chosen(Writer(ConnectSchema(head)), self._next_suffix())
        is_needed = not self.union.sources or pc.match_substring_regex(plain, _JSON_NULL).false_count
        if self._part == "value" and len(plain) and is_needed:
            self._inferred = infer(plain, self._known or pa.struct([]), self._timezone, self.inferred_count)
            self.inferred_count = self._inferred.inferred_count
            self._add(self.union, _INFERRED, self._next_suffix())

    def _is_json(self, connect_count: int, plain: pa.BinaryArray) -> bool:
        if self._part == "key":
            if self._known:  # a key's form must not change, or it would be another key
                return any(pa.binary() != column.type for column in self._known)
            return connect_count > len(plain)
        if self._known:
            return True
        if self._known is not None:  # a table's first records must be decoded as they would be in a later commit
            return bool(connect_count or pc.match_substring_regex(plain, f"{_OBJECT_START}|{_JSON_NULL}").true_count)
        json_count = connect_count + pc.match_substring_regex(plain, f"{JSON_OBJECT}|{_JSON_NULL}").true_count
        return bool(json_count and 2 * json_count >= connect_count + len(plain))

    def _next_suffix(self) -> str:
        return f"v{len(self.union.sources) + 1}"

    def _add_chosen(self, writer: Writer, suffix: str) -> None:
        """Adds the columns of a schema that a record names or contains, and that is no version of the subject.

        Any producer can send such a record. So a schema is refused if it needs more than half of the free fields.
        """
        with suppress(InvalidSchemaError):  # only its records fail
            taken = _paths(self.union.field().type) | _paths(self._known or pa.struct([]))
            added = _paths(self._type_of(writer)) - taken
            if 2 * len(added) <= _CHOSEN_FIELDS_MAX - len(taken):
                self._add(self.union, writer, suffix)
            else:
                self._refused[writer] = f"has a schema with {len(added)} new fields, which is too many"

    def _add(self, union: Column, writer: Writer, suffix: str, *, renames: bool = False) -> None:
        if writer not in union.sources:
            fills_older = renames and self._part == "value"  # a default must not change what a stored key is
            version = Version(
                writer, suffix, writer.message, renames, is_chosen=not writer.is_registered, fills_older=fills_older
            )
            union.add(pa.field("", self._type_of(writer)), version)

    def _columns_of(self, union: Column) -> pa.StructType:
        united = union.field().type
        return with_split_fields_renamed(united) if self._part == "value" else united

    def _type_of(self, writer: Writer) -> pa.StructType:
        """Returns a writer's columns. A key, or a value without fields, is a single column."""
        arrow_type = self._reader_of(writer).type
        return arrow_type if self._has_fields(arrow_type) else pa.struct({self._part: arrow_type})

    def _has_fields(self, arrow_type: pa.DataType) -> bool:
        return self._part == "value" and pa.types.is_struct(arrow_type)

    def _reader_of(self, writer: Writer) -> Reader:
        if writer == _INFERRED and self._inferred is not None:
            return self._inferred
        if writer not in self._readers:
            self._readers[writer] = self._with_choices(writer, writer.reader(self._timezone))
        return self._readers[writer]

    # --- decoding ----------------------------------------------------------------------------------------------------

    def decode(self, raw: pa.RecordBatch, *, finds_all_errors: bool) -> tuple[pa.Array | None, Problems]:
        """Returns a struct for each row, which is null for a bad record and for no value, and the problems.

        :param finds_all_errors: otherwise it stops at the first problem of each schema
        """
        if not self.type.num_fields:
            return None, {}
        problems: Problems = {}
        row_arrays = []
        value_arrays = []
        for schema_id, writer, group in self._groups(raw):
            subject = f"the {self._part} (schema {schema_id})" if schema_id else f"the {self._part}"
            for rows, outcome in self._pieces(writer, group):
                if isinstance(outcome, list):
                    problems.update(zip(rows.to_pylist(), (f"{subject} {text}" for text in outcome), strict=True))
                    if not finds_all_errors:
                        break
                else:
                    row_arrays.append(rows)
                    value_arrays.append(outcome)

        if not value_arrays:
            return pa.nulls(len(raw), self.type), problems
        if len(value_arrays) == 1 and len(value_arrays[0]) == len(raw):
            return value_arrays[0], problems
        # For each row, the index of its value, or null if it has none.
        value_indexes = pc.inverse_permutation(pa.concat_arrays(row_arrays), max_index=len(raw) - 1)
        return pa.concat_arrays(value_arrays).take(value_indexes), problems

    def _groups(self, raw: pa.RecordBatch) -> Iterator[tuple[SchemaId | None, Writer | str, Group]]:
        """Yields each schema id with its writer and its rows. If there is no writer, a string says why."""
        uses_ids = bool(self.subject.versions) or self.given is None
        for schema_id, payloads, whole in by_schema(raw, self._part):
            if schema_id and uses_ids and (schema := self.subject.schema(schema_id)):
                yield from ((schema_id, writer, group) for writer, group in _by_writer(schema, payloads))
            elif schema_id and self.given is None:
                yield None, f"names schema {schema_id}, which the registry lacks or does not allow to read", whole
            else:
                yield from ((None, writer, group) for writer, group in self._groups_without_id(whole))

    def _groups_without_id(self, group: Group) -> Iterator[tuple[Writer | str, Group]]:
        """Yields the writers of rows that name no schema. It leaves out JSON's null, which is no value."""
        if self.given is not None:
            is_json = isinstance(self._reader_of(self.given), JsonReader)
            yield self.given, _without_json_null(group) if is_json else group
        elif self.subject.versions:
            yield "has no schema id", group
        else:
            for head, subgroup in by_connect_schema(group):
                if head:
                    yield Writer(ConnectSchema(head)), subgroup
                else:
                    yield "has no schema" if self._inferred is None else _INFERRED, _without_json_null(subgroup)

    def _admit(self, writer: Writer) -> Writer | str:
        """Adds a new writer and returns it, if the columns can hold its records. Otherwise it returns the problem."""
        if writer in self._refused:
            return self._refused[writer]
        trial = copy.deepcopy(self.union)
        try:
            self._add(trial, writer, "")
        except InvalidSchemaError as error:
            return f"has a schema that cannot be used: {error}"
        if self._columns_of(trial) == self.type:
            self.union = trial
            return writer
        if self.subject.versions and writer.schema not in self.subject.versions.values():
            return f"has a schema that is no version of {self.subject.name}, with fields that the columns lack"
        return _TOO_NEW

    def _pieces(self, writer: Writer | str, group: Group) -> Iterator[tuple[pa.Array, pa.Array | list[str]]]:
        """Yields row numbers with their values, or with a problem for each.

        If the format does not name the bad records, they are found by halving.
        """
        count = len(group.rows)
        if not count:
            return
        if isinstance(writer, Writer) and writer not in self.union.sources:
            writer = self._admit(writer)
        if isinstance(writer, str):
            yield group.rows, [writer] * count
            return
        outcome = self._attempt(writer, group.data)
        if isinstance(outcome, BadRecordsError):
            bad_indexes = pa.array(outcome.problems.keys(), pa.int64())
            yield group.rows.take(bad_indexes), [f"cannot be decoded: {text}" for text in outcome.problems.values()]
            yield from self._pieces(writer, group.filter(pc.invert(pc.is_in(pa.arange(0, count), bad_indexes))))
        elif not isinstance(outcome, InvalidRecordError):
            yield group.rows, outcome
        elif half := count // 2:
            yield from self._pieces(writer, Group(group.rows[:half], group.data[:half]))
            yield from self._pieces(writer, Group(group.rows[half:], group.data[half:]))
        else:
            yield group.rows, [f"cannot be decoded: {outcome}"]

    def _attempt(self, writer: Writer, data: pa.BinaryArray) -> pa.Array | InvalidRecordError:
        reader = self._reader_of(writer)
        if self._selected is not None and isinstance(reader, JsonReader):
            reader.select(self._selected)
        try:
            values = reader.decode(data)
            check_times(values, allows_loss=self._part == "value")  # two keys must not become one
            if not self._has_fields(values.type):
                is_tombstone = values.is_null() if isinstance(writer.schema, ConnectSchema) else None
                values = pa.StructArray.from_arrays([values], [self._part], mask=is_tombstone)
            return self.union.convert(values, writer, self.type)
        except InvalidRecordError as error:
            return error.with_traceback(None)
        except pa.ArrowInvalid:
            return InvalidRecordError("a column would change a value")


def _by_writer(schema: Schema, payloads: Group) -> Iterator[tuple[Writer | str, Group]]:
    if schema.type is not SchemaType.PROTOBUF:
        yield Writer(schema), payloads
        return
    for indexes, group in by_message(payloads):
        yield Writer(schema, indexes) if indexes in messages_of(schema) else _NO_MESSAGE, group


def _without_json_null(group: Group) -> Group:
    is_null = pc.match_substring_regex(group.data, _JSON_NULL)
    return group.filter(pc.invert(is_null)) if is_null.true_count else group


def _paths(arrow_type: pa.DataType, outer: tuple[str, ...] = ()) -> set[tuple[str, ...]]:
    """Returns the names that lead to each field at any depth."""
    paths = set()
    for field in map(arrow_type.field, range(arrow_type.num_fields)):
        path = (*outer, field.name) if pa.types.is_struct(arrow_type) else outer
        paths |= {path, *_paths(field.type, path)}
    return paths
