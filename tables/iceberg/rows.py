"""Turns the records of one commit into rows for the table.

The table is the sink's only memory of what earlier records were like. So a restart changes nothing.
"""

import json
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.registry_client import RegistryClient
from ..changes.facts import surviving
from ..changes.history import Layout, check_changes, history_of
from ..changes.key_fields import changed_key_problem
from ..changes.reader import NO_KEY, ChangeReader, Changes, are_envelopes, has_text_rows, is_event
from ..column_warnings import ColumnWarnings
from ..contents import is_text
from ..decoding import Decoder, KnownColumns, seem_to_name_schemas
from ..formats.json_shape import FIELDS_MAX
from ..formats.json_types import EXTRA
from ..selection import columns_named
from ..sources import FIELD_SUFFIX, source_of, with_source
from . import SinkError
from .change import DAY_PARTITION
from .columns import lacks_required, split_columns, storable
from .evolution import Evolution, has_followed, stored_messages
from .table import SinkTable
from .upsert import UpsertTable

_NEEDS_REGISTRY: Final = "klamm.needs-registry"
_HAS_ENVELOPES: Final = "klamm.envelopes"
_HAS_TEXT: Final = "klamm.text"
_HAS_TEXT_ROWS: Final = "klamm.text-rows"
_KEY_FIELDS: Final = "klamm.key-fields"
_DATABASE_LAYOUT: Final = "klamm.database-layout"
_DATABASE_DETAILS: Final = "klamm.database-layout-details"
"""The fields of a `Layout` after the first three. A table from before this property lacks them."""
_INFERRED_FIELDS: Final = "klamm.inferred-fields"
_OWN: Final = os.urandom(16).hex()
"""The decoder's prefix. No field begins with it, so `_with_table_names` can tell the fields from the own columns."""
_METADATA_COLUMNS: Final = frozenset(
    {
        "_file",
        "_pos",
        "_deleted",
        "_spec_id",
        "_partition",
        "_row_id",
        "_last_updated_sequence_number",
        "_change_type",
        "_change_ordinal",
        "_commit_snapshot_id",
    }
)
"""From "Reserved Field IDs" in Iceberg's specification. Spark and DataFusion cannot read a column with such a name."""
_PROBE_RECORDS: Final = 1000
_NOT_DECODED: Final = "the value is not a JSON object and names no known schema; is the schema registry configured?"
_LACKS_REQUIRED: Final = "the record has no value for a column that the table requires"
_REGISTRY_ADVICE: Final = "name the topic's registry with --registry-url (registry_url=)"
_RAW_ADVICE: Final = "keep the values as bytes with --raw (raw=True)"


@dataclass(frozen=True, kw_only=True)
class RowOptions:
    """The arguments of `sink` that decide about columns."""

    schema: Any
    columns: list[str] | None
    raw: bool
    unwrap: bool
    timezone: str | None


class Rows(NamedTuple):
    """What the records of a commit have become."""

    rows: pa.Table
    """For the table."""
    facts: pa.Table | None
    """Those of `rows`, for an upsert."""
    rejected: pa.Table
    """The records that the table cannot have a row for, undecoded and with their errors."""
    bad_count: int
    lost_count: int
    """How many times have become null."""
    properties: dict[str, str]
    """What the table must remember about its records."""


class RowMaker:
    """Makes the rows of one sink.

    :raises ValueError: an option is not valid
    """

    def __init__(self, topic: str, registry: RegistryClient | None, options: RowOptions) -> None:
        self._topic = topic
        self._registry = None if options.raw else registry
        self._options = options
        self._decoder: Decoder | None = None
        self._warnings = ColumnWarnings(topic)
        Decoder(topic, None, schema=options.schema, timezone=options.timezone, prefix=_OWN)

    def check_registry(self, table: SinkTable) -> None:
        """Raises a `SinkError` if the table's records have needed a registry, and this sink has none."""
        if table.properties.get(_NEEDS_REGISTRY) == "true" and self._registry is None and self._expects_ids:
            raise SinkError(f"the records of {table.name} name schemas, but no registry is known; {_REGISTRY_ADVICE}")

    @property
    def _expects_ids(self) -> bool:
        return not self._options.raw and self._options.schema is None

    def reader_for(self, raw: pa.RecordBatch, table: SinkTable) -> ChangeReader:
        """Returns a reader with the table's columns, and those that these records add.

        :raises SinkError: the records seem to need a registry that the sink does not have
        """
        if self._decoder is not None and not has_followed(table, self._decoder):
            self._decoder.key.subject.expire()
            self._decoder.value.subject.expire()
        has_envelopes = isinstance(table, UpsertTable) and self._has_envelopes(raw, table)
        unwrap = has_envelopes and self._options.unwrap and not self._has_text_rows(raw, table)
        known = _known_columns(table, raw, is_unwrapped=unwrap)
        decoder = self._new_decoder(raw, known)
        is_first = _NEEDS_REGISTRY not in table.properties
        if is_first and self._expects_ids and not _uses_registry(decoder) and seem_to_name_schemas(raw):
            lack = "no registry is known" if self._registry is None else "the registry does not have them"
            advice = f"{_REGISTRY_ADVICE}, or {_RAW_ADVICE}"
            raise SinkError(f"the values of {self._topic} seem to name schemas, but {lack}; {advice}")

        reader = ChangeReader(decoder, has_envelopes=has_envelopes, unwrap=unwrap)
        if self._options.columns is not None:
            reader.select([*reader.current_names(self._options.columns), EXTRA.name])
        return reader

    def facts_of(self, raw: pa.RecordBatch, table: SinkTable) -> Iterator[pa.Table]:
        """Yields the facts of records, in portions that fit into memory. The table does not change."""
        reader = self.reader_for(raw, table)
        while len(raw):
            count = reader.decoder.count_within_limit(raw)
            yield reader.read(raw[:count]).facts
            raw = raw[count:]

    def _has_envelopes(self, raw: pa.RecordBatch, table: SinkTable) -> bool:
        if _HAS_ENVELOPES in table.properties:
            return table.properties[_HAS_ENVELOPES] == "true"
        sample = _first_values(raw)
        return are_envelopes(self._new_decoder(sample, known=None), sample)

    def _has_text_rows(self, raw: pa.RecordBatch, table: SinkTable) -> bool:
        """Returns True for MongoDB's envelopes. Once the table has columns, no stray record can change the answer."""
        if _value_columns(table) and _HAS_ENVELOPES in table.properties:
            return table.properties.get(_HAS_TEXT_ROWS) == "true"
        return has_text_rows(self._new_decoder(_first_values(raw), known=None))

    def _new_decoder(self, sample: pa.RecordBatch, known: KnownColumns | None) -> Decoder:
        self._decoder = Decoder(
            self._topic,
            self._registry,
            schema=self._options.schema,
            prefix=_OWN,
            timezone=self._options.timezone,
            sample=None if self._options.raw else sample,
            known=known,
            earlier=self._decoder,
        )
        return self._decoder

    def rows_of(
        self, raw: pa.RecordBatch, reader: ChangeReader, table: SinkTable, changes: Changes | None = None
    ) -> Rows:
        """Decodes the records. The table follows their schemas first, and that of an upsert may get wider columns.

        :param changes: from `reader.read`, if the caller has them
        :raises SinkError: they are events of a database's table that has no key, or that has changed its earlier rows
        """
        facts = None
        layouts = []
        properties = _properties(reader, table.properties)
        if isinstance(table, UpsertTable):
            decoded, facts, lost_times = changes or reader.read(raw)
            properties |= self._check_keys(raw, decoded, reader, table)
            layouts = reader.layouts(raw, facts)
            properties |= self._check_envelopes(layouts, facts, reader, table)
        else:
            batch, _, lost_in_fields = reader.decoder.decode(raw, "keep")
            decoded = pa.table(batch)
            lost_times = reader.by_column(lost_in_fields)
        named = _with_table_names(self._wanted_columns(decoded, raw, reader, table), table)
        evolution = Evolution(table, reader, partial(_column_named, table=table))
        evolution.rename_columns()
        if isinstance(table, UpsertTable):
            table.widen_for(named)
        rows = storable(named, raw["_value"], table.own_name, table.columns())

        if reader.decoder.value.has_values_without_fields:
            self._warnings.warn_of_values_without_fields()
        self._warnings.check_extra(named, is_limited=reader.decoder.value.is_limited)
        self._warnings.warn_of_lost_times(lost_times)

        error_column = f"{table.prefix}error"
        problems = rows[error_column]  # a message for each bad row, and null for each good one
        if not reader.decoder.value.type.num_fields and _value_columns(table) and not self._options.raw:
            is_undecoded = pc.and_not(raw["_value"].is_valid(), reader.decoder.is_kept_text(raw))
            problems = pc.coalesce(problems, pc.if_else(is_undecoded, _NOT_DECODED, None))
        is_incomplete = lacks_required(rows, table.iceberg.schema())
        if facts is None:
            is_rejected = is_incomplete
            problems = pc.coalesce(problems, pc.if_else(is_incomplete, _LACKS_REQUIRED, None))
            rows = rows.set_column(rows.column_names.index(error_column), error_column, problems)
        else:
            problems = pc.coalesce(problems, _other_forms(raw, decoded, reader, table))
            problems = self._upsert_problems(problems, facts, is_incomplete, table)
            is_rejected = problems.is_valid()
            rows = rows.drop_columns([error_column, table.own_name("deleted")])
            facts = facts.filter(pc.invert(is_rejected))

        rejected = _undecoded(raw, rows, problems, table).filter(is_rejected)
        if len(rejected):
            rows = rows.filter(pc.invert(is_rejected))
        rows = _without_unused_second_columns(rows, table)
        if layouts:
            self._refuse_new_types(rows, table)
        properties |= evolution.fill_rows(rows)
        self._warnings.check_types([*table.value_columns(), *table.value_columns(rows.schema)])
        return Rows(rows, facts, rejected, len(problems) - problems.null_count, lost_times.total(), properties)

    def _refuse_new_types(self, rows: pa.Table, table: SinkTable) -> None:
        """Raises a `SinkError` if a database's column has got another type. Its unchanged rows are not sent again."""
        for path, _ in split_columns(table.value_columns(), rows.schema):
            raise SinkError(
                f"the column {'.'.join(path)!r} of {self._topic} has got a type that {table.name} cannot give its "
                "earlier rows; take a new snapshot into a new topic, or leave the column out with --columns (columns=)"
            )

    def _check_keys(
        self, raw: pa.RecordBatch, decoded: pa.Table, reader: ChangeReader, table: UpsertTable
    ) -> dict[str, str]:
        """Returns the property for the keys' fields. Other topics than Debezium's may mix keys, and get only a warning.

        :raises SinkError: the keys of Debezium's events have got other fields
        """
        if _keys_lack_schema(reader, table):  # these records are rejected, so they must not stop the sink
            return {}
        key_fields = reader.key_fields(raw, decoded)
        if stored := table.properties.get(_KEY_FIELDS):
            key_fields = list(dict.fromkeys([stored, *key_fields]))
        if len(key_fields) > 1:
            problem = changed_key_problem(self._topic, key_fields)
            table.differences.report(problem, is_certain=reader.are_from_debezium(raw))
        return {_KEY_FIELDS: key_fields[0]} if key_fields else {}

    def _check_envelopes(
        self, layouts: list[Layout], facts: pa.Table, reader: ChangeReader, table: UpsertTable
    ) -> dict[str, str]:
        """Returns the properties for the envelopes' rows.

        :raises SinkError: the database has changed a column of its earlier rows
        """
        if reader.has_envelopes and self._options.unwrap and not reader.unwraps:
            return {_HAS_TEXT_ROWS: "true"}
        stored = table.properties.get(_DATABASE_LAYOUT)
        earlier = [_stored_layout(stored, table.properties.get(_DATABASE_DETAILS))] if stored else []
        history = history_of([*earlier, *layouts])
        if len(history) > 1:
            rows = None if stored or not table.is_empty() else facts.take(surviving(facts))
            check_changes(history, rows, reader.is_selected, table.differences)
        if not history:
            return {}
        return {_DATABASE_LAYOUT: json.dumps(history[-1][:3]), _DATABASE_DETAILS: json.dumps(history[-1][3:])}

    def _wanted_columns(self, rows: pa.Table, raw: pa.RecordBatch, reader: ChangeReader, table: SinkTable) -> pa.Table:
        unwanted = []
        if self._options.columns is not None:
            wanted = {EXTRA.name}
            for name in reader.current_names(self._options.columns):
                columns = columns_named(name, reader.fields)
                wanted |= {column.name for column in columns}
                if not columns and reader.fields:
                    self._warnings.warn("No record has had a value for the column %r so far", name)
            unwanted += [field.name for field in reader.fields if field.name not in wanted]
        shows_no_key_type = raw["_key"].null_count == len(raw) and not reader.decoder.key.type.num_fields
        if shows_no_key_type and (isinstance(table, UpsertTable) or _key_columns(table)):
            unwanted.append(f"{_OWN}key")
        return rows.drop_columns(unwanted)

    def _upsert_problems(
        self, problems: pa.ChunkedArray, facts: pa.Table, is_incomplete: pa.Array, table: SinkTable
    ) -> pa.ChunkedArray:
        has_no_keys = facts["key"].null_count == len(facts) and not _key_columns(table)
        if has_no_keys and pc.any(pc.equal(problems, NO_KEY)).as_py():
            raise SinkError(
                f"the changes in {self._topic} have no keys, which an upsert needs; "
                "give the database's table a primary key, or use --append (upsert=False)"
            )
        lacks_key = pc.and_(facts["key"].is_null(), pc.invert(facts["is_truncate"]))
        has_row = pc.invert(pc.or_(facts["is_delete"], facts["is_truncate"]))
        return pc.coalesce(
            problems,
            pc.if_else(lacks_key, "an upsert needs a key", None),
            pc.if_else(pc.and_(has_row, is_incomplete), _LACKS_REQUIRED, None),
        )


def has_had_fields(table: SinkTable) -> bool:
    """Returns True if the table has committed a record whose value has fields."""
    return _HAS_ENVELOPES in table.properties


def _stored_layout(layout: str, details: str | None) -> Layout:
    time_ms, offset, columns = json.loads(layout)
    types, position = json.loads(details) if details else ({}, None)
    return Layout(time_ms, offset, columns, types, position)


def _without_unused_second_columns(rows: pa.Table, table: SinkTable) -> pa.Table:
    """Drops each further column for a field that has no value yet, so that the first one keeps its name."""
    columns = table.value_columns()
    names = {column.name for column in columns}
    sources = set(map(source_of, columns))
    second_names = [field.name for field in rows.schema if field.name not in names and source_of(field) in sources]
    return rows.drop_columns([name for name in second_names if rows[name].null_count == len(rows)])


def _first_values(raw: pa.RecordBatch) -> pa.RecordBatch:
    return raw.take(pc.indices_nonzero(raw["_value"].is_valid())[:_PROBE_RECORDS])


def _keys_lack_schema(reader: ChangeReader, table: SinkTable) -> bool:
    """Returns True if the table's keys have a schema, and those of the reader's records have none."""
    table_has_schema = any(column.type != pa.binary() for column in _key_columns(table))
    return table_has_schema and not reader.decoder.key.type.num_fields


def _other_forms(raw: pa.RecordBatch, decoded: pa.Table, reader: ChangeReader, table: SinkTable) -> pa.Array:
    """Returns a problem for each record whose form is not that of an upsert's earlier ones, and otherwise null."""
    problems = pa.nulls(len(raw), pa.string())
    if _keys_lack_schema(reader, table):
        problems = pc.if_else(raw["_key"].is_valid(), "the key has no schema, and the table's keys have one", None)
    if not reader.has_envelopes and are_envelopes(reader.decoder, raw):
        problem = (
            "the value is a change event of Debezium, and the table began with other records; choose another table"
        )
        problems = pc.coalesce(problems, pc.if_else(is_event(decoded), problem, None))
    return problems


def _properties(reader: ChangeReader, stored: Mapping[str, str]) -> dict[str, str]:
    """Returns what the records have shown about the topic."""
    decoder = reader.decoder
    properties = {_HAS_TEXT: "true"} if decoder.keeps_text else {}
    if any(field.name != EXTRA.name for field in decoder.value.type):
        needs_registry = _uses_registry(decoder) or stored.get(_NEEDS_REGISTRY) == "true"
        properties[_NEEDS_REGISTRY] = str(needs_registry).lower()
        properties[_HAS_ENVELOPES] = str(reader.has_envelopes).lower()
        properties[_INFERRED_FIELDS] = str(decoder.value.inferred_count)
    return properties


def _uses_registry(decoder: Decoder) -> bool:
    return any(writer.is_registered for writer in decoder.value.writers if writer != decoder.value.given)


def _undecoded(raw: pa.RecordBatch, rows: pa.Table, problems: pa.ChunkedArray, table: SinkTable) -> pa.Table:
    """Returns the records with their errors. Their times are from `rows`, without those that Iceberg cannot store."""
    columns = {table.own_name(name.removeprefix("_")): raw[name] for name in raw.column_names}
    timestamp = table.own_name("timestamp")
    return pa.table(columns | {timestamp: rows[timestamp], table.own_name("error"): problems})


def _key_columns(table: SinkTable) -> list[pa.Field]:
    return [column for column in table.columns() if source_of(column) == f"{table.prefix}key"]


def _value_columns(table: SinkTable) -> list[pa.Field]:
    return [column for column in table.value_columns() if column.name != EXTRA.name]


def _known_columns(table: SinkTable, raw: pa.RecordBatch, *, is_unwrapped: bool) -> KnownColumns:
    """Returns the table's columns under the names that the records have for them."""
    columns = []
    for column in _value_columns(table):
        source = source_of(column)
        if _is_like_own(source, table):
            source = source.removesuffix(FIELD_SUFFIX)
        columns.append(with_source(column, source))
    value = pa.struct(columns)
    if is_unwrapped and columns:
        value = pa.struct({"before": value, "after": value})
    key_columns = [column.with_name(column.name.removeprefix(table.prefix)) for column in _key_columns(table)]
    inferred_count = int(table.properties.get(_INFERRED_FIELDS, FIELDS_MAX if columns else 0))
    begins_with_text = not columns and 2 * is_text(raw["_value"]).true_count > raw["_value"].is_valid().true_count
    has_text = begins_with_text or table.properties.get(_HAS_TEXT) == "true"
    return KnownColumns(pa.struct(key_columns), value, inferred_count, has_text, stored_messages(table))


def _with_table_names(rows: pa.Table, table: SinkTable) -> pa.Table:
    """Gives the own columns the table's prefix, and a field with such a name a suffix, as in `_key_field`."""
    # pyiceberg adds such columns while it splits rows into partitions. The table of deleted keys has those of days.
    partition_names = {table.prefix + DAY_PARTITION, *(field.name for field in table.iceberg.spec().fields)}
    library_names = {f"_partition_{name}" for name in partition_names}
    reserved = {name.lower() for name in table.own_names | library_names | _METADATA_COLUMNS}
    fields = []
    for field in rows.schema:
        name = field.name
        source = source_of(field)
        if name.startswith(_OWN):
            name = table.own_name(name.removeprefix(_OWN))
            source = table.own_name(source.removeprefix(_OWN))
        else:
            while name.replace(".", "_").lower() in reserved or (name != field.name and name in rows.column_names):
                name += FIELD_SUFFIX
            if _is_like_own(source, table):
                source += FIELD_SUFFIX
        fields.append(with_source(field.with_name(name), source))
    return pa.table(rows.columns, pa.schema(fields))


def _column_named(name: str, table: SinkTable) -> pa.Field:
    return _with_table_names(pa.table({name: pa.nulls(0)}), table).field(0)


def _is_like_own(name: str, table: SinkTable) -> bool:
    """Returns True for the name of an own column with any number of suffixes, so that no two fields become one."""
    return re.sub(f"({FIELD_SUFFIX})+$", "", name) in table.own_names
