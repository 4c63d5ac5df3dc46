"""Reads records as changes of a table, and takes the row out of Debezium's envelope.

Source: "Data change events" in the documentation of Debezium's connector for PostgreSQL.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection
from functools import reduce
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import Schema
from ..decoding import Decoder
from ..formats.casts import type_name
from ..formats.json_types import EXTRA, is_json_text
from ..formats.json_values import dump, parse
from ..formats.plain_json import ENVELOPE_FIELDS
from ..formats.times_of_day import LostTimes
from ..framing import last_header
from ..sources import source_of, with_free_names
from ..versions import Column
from .facts import binlog_positions, marks_of, new_facts, positions_of, source_names
from .history import Layout, fraction_digits
from .key_fields import key_fields
from .keys import id_in_header, key_ids
from .placeholders import has_placeholder_in_json, placeholders_in

NO_KEY: Final = "the change has no key; give the database's table a primary key, or set message.key.columns"
_OLD_KEY_HEADER: Final = "__debezium.oldkey"
_NEW_KEY_HEADER: Final = "__debezium.newkey"
_HEADER_PREFIX: Final = "__debezium."
_KEY_IN_JSON: Final = r'"name":\s*"[^"]+\.Key"'
_KEY_IN_REGISTRY: Final = re.compile(r'"(?:connect\.name|title)":\s*"[^"]+\.Key"')
"""Debezium names the schema of a table's keys as in "shop.public.orders.Key"."""
_DELETE_MARK: Final = "__deleted"
"""A flattened delete is a row with this field if `delete.tombstone.handling.mode` is `rewrite`. It is a boolean
for MongoDB, and otherwise a text."""
_NO_ROW: Final = "the change has no row in its field after; to keep envelopes, pass unwrap=False or --no-unwrap"
_EXTRA_NOT_CHOSEN: Final = f"a chosen value goes into {EXTRA.name}; add that to the columns"
_EXTRA_IS_TAKEN: Final = f"a value has no column, and the database's table uses the name {EXTRA.name}; send schemas"
_PLACEHOLDER_IN_EXTRA: Final = (
    f"a large value in {EXTRA.name} was not sent again; send schemas, or use Debezium's ReselectColumnsPostProcessor"
)
_WITH_ROW: Final = pa.array(["r", "c", "u"])
_OPERATIONS: Final = pa.array(["r", "c", "u", "d", "t"])
_ID_IN_SNAPSHOTS: Final = pa.scalar(0, pa.int64())
_NO_ID: Final = pa.scalar(None, pa.int64())


class Changes(NamedTuple):
    """One row for each record, in both tables."""

    rows: pa.Table
    facts: pa.Table
    """With the schema `FACTS`."""
    lost_times: Counter[str]
    """How many times have become null, by column."""


def are_envelopes(decoder: Decoder, sample: pa.RecordBatch) -> bool:
    """Returns True if most values of the sample are events of Debezium, or if it has none and the schema is theirs."""
    sources = {*map(source_of, decoder.value.type), *decoder.value.blank_names}
    if not sources >= ENVELOPE_FIELDS:
        return False
    rows = decoder.decode(sample[: decoder.count_within_limit(sample)], "keep").rows
    has_value = pc.and_(rows[f"{decoder.prefix}error"].is_null(), pc.invert(rows[f"{decoder.prefix}deleted"]))
    return bool(2 * is_event(pa.table(rows)).true_count >= has_value.true_count)


def has_text_rows(decoder: Decoder) -> bool:
    """Returns True if the `after` of envelopes is a text, as in those of MongoDB. They cannot be unwrapped."""
    has_text = _column_for(decoder.value.type, "after", pa.types.is_string) is not None
    return has_text and _column_for(decoder.value.type, "after", pa.types.is_struct) is None


def is_event(rows: pa.Table) -> pa.Array:
    """Returns true for each decoded row that has one of Debezium's operations."""
    return pc.is_in(_field(rows.to_struct_array().combine_chunks(), "op", pa.string()), _OPERATIONS)


class ChangeReader:
    """Decodes records together with their facts. Bad records get an error in their row.

    :param has_envelopes: the values are events of Debezium
    :param unwrap: the columns of such an event are those of its `after`
    """

    def __init__(self, decoder: Decoder, *, has_envelopes: bool, unwrap: bool) -> None:
        self.decoder = decoder
        self.has_envelopes = has_envelopes
        self.unwraps = has_envelopes and unwrap
        self._selected: Collection[str] | None = None
        extras = [field for field in decoder.value.type if source_of(field) == EXTRA.name and is_json_text(field)]
        self._extra = extras[0].name if extras else None
        self._own = list(decoder.schema)[decoder.value.type.num_fields :]
        self.fields: list[pa.Field] = self._unwrapped_fields() if self.unwraps else decoder.fields
        """The columns for the value."""
        self.schema = pa.schema([*self.fields, *self._own])

    def _unwrapped_fields(self) -> list[pa.Field]:
        after = _column_for(self.decoder.value.type, "after", pa.types.is_struct)
        fields = [] if after is None else list(after.type)
        has_extra = self._extra is not None and EXTRA.name not in {field.name for field in fields}
        return with_free_names([*fields, *[EXTRA] * has_extra], {field.name for field in self._own})

    def row_struct(self) -> Column | None:
        """Returns the versions of the struct that has `fields`, or None if envelopes have had no row."""
        union = self.decoder.value.union
        if not self.unwraps:
            return union
        afters = [child for child in union.children if child.name == "after"]
        return next((after for after in afters if pa.types.is_struct(after.field().type)), None)

    def current_names(self, names: Collection[str]) -> list[str]:
        """Returns names of fields, with the new name for each that was renamed."""
        fields = struct.children if (struct := self.row_struct()) else []
        renamed = {name: field.name for field in fields for name in field.sources.values()}
        renamed |= {field.name: field.name for field in fields}
        return [renamed.get(name, name) for name in names]

    def select(self, names: Collection[str]) -> None:
        """Says that only these fields are needed. The others may then be null."""
        self._selected = names
        if not self.has_envelopes:
            has_mark = _DELETE_MARK in map(source_of, self.fields)  # without it, a delete would look like an update
            self.decoder.value.select([*names, _DELETE_MARK] if has_mark else names)

    def read(self, raw: pa.RecordBatch, *, needs_sources: bool = True) -> Changes:
        """Returns the changes that these records make.

        :param needs_sources: False saves time, and leaves the facts from the `source` of envelopes null
        """
        prefix = self.decoder.prefix
        rows, keys, lost_times = self.decoder.decode(raw, "keep")
        values = rows.to_struct_array()
        operations = pa.nulls(len(raw), pa.string())
        source_facts = {}
        is_marked = pc.coalesce(
            pc.equal(_field(values, _DELETE_MARK, pa.string()), "true"), _field(values, _DELETE_MARK, pa.bool_())
        )
        if self.has_envelopes:
            operations = _field(values, "op", pa.string())
            is_marked = pc.equal(operations, "d")
            if needs_sources:
                source_facts = _source_facts(_struct(values, "source"), operations)
            rows = self._with_errors(rows, raw, self._envelope_problems(rows, raw, operations))
        if self._extra is not None:
            extras = self._wanted_extras(rows[self._extra])
            rows = _with_column(rows, self._extra, extras)
            rows = self._with_errors(rows, raw, self._extra_problems(extras))
        is_good = rows[f"{prefix}error"].is_null()
        is_delete = pc.and_(is_good, pc.or_(rows[f"{prefix}deleted"], is_marked.fill_null(False)))
        is_truncate = pc.and_(is_good, pc.equal(operations, "t").fill_null(False))
        # The tombstone after an envelope has the header too, but the envelope has already ended the row.
        ends_row = is_marked if self.has_envelopes else is_delete

        facts = new_facts(
            len(raw),
            key=pc.if_else(is_truncate, None, key_ids(self.decoder.key, keys, raw["_key"])),
            partition=raw["_partition"],
            offset=raw["_offset"],
            time_ms=raw["_timestamp"],
            is_delete=is_delete,
            is_truncate=is_truncate,
            has_new_key=pc.and_(ends_row, last_header(raw, _NEW_KEY_HEADER).is_valid()),
            old_key=self._old_keys(raw),
            **source_facts,
        )
        return Changes(pa.table(self._unwrapped(rows) if self.unwraps else rows), facts, self.by_column(lost_times))

    def by_column(self, lost_times: LostTimes) -> Counter[str]:
        """Returns those of the decoder's counts that are for the selected columns, by names such as "shift.length"."""
        if self.unwraps:
            lost_times = Counter({path[1:]: count for path, count in lost_times.items() if path[0] == "after"})
        selected = {field.name for field in self.fields if self.is_selected(field.name, source_of(field))}
        return Counter({".".join(path): count for path, count in lost_times.items() if path and path[0] in selected})

    def is_selected(self, *names: str) -> bool:
        """Returns True if a field with one of these names is needed."""
        return self._selected is None or any(name in self._selected for name in names)

    def key_fields(self, raw: pa.RecordBatch, rows: pa.Table) -> list[str]:
        """Describes the different sets of fields in the keys of those records that are good and have a value."""
        prefix = self.decoder.prefix
        has_value = pc.and_not(rows[f"{prefix}error"].is_null(), rows[f"{prefix}deleted"]).combine_chunks()
        keys = raw.drop_columns("_value")  # filtering the values would copy them
        return key_fields(self.decoder.key, keys.filter(pc.and_(has_value, raw["_key"].is_valid())))

    def are_from_debezium(self, raw: pa.RecordBatch) -> bool:
        """Returns True for envelopes, and for flattened events that show their origin."""
        schemas = [writer.schema for writer in self.decoder.key.writers if isinstance(writer.schema, Schema)]
        header_names = pc.list_flatten(raw["_headers"]).flatten()[0]
        return bool(
            self.has_envelopes
            or _DELETE_MARK in map(source_of, self.fields)
            or pc.starts_with(header_names, _HEADER_PREFIX).true_count
            or pc.match_substring_regex(raw["_key"], _KEY_IN_JSON).true_count
            or any(_KEY_IN_REGISTRY.search(schema.text) for schema in schemas)
        )

    def layouts(self, raw: pa.RecordBatch, facts: pa.Table) -> list[Layout]:
        """Returns the columns of a database in the first and last unwrapped envelope of each schema."""
        if not self.unwraps:
            return []
        layouts = []
        places = facts.select(["time_ms", "offset"]).append_column("position", positions_of(facts))
        for envelope, row_numbers in self.decoder.value.types_in(raw):
            after = _column_for(envelope, "after", pa.types.is_struct)
            if after is None:
                continue
            columns = {field.name: fraction_digits(field.type) for field in after.type}
            types = {field.name: type_name(field.type) for field in after.type}
            events = places.take(row_numbers).sort_by("time_ms")
            ends = events.take([0, len(events) - 1]).to_pylist()
            layouts += [Layout(end["time_ms"], end["offset"], columns, types, end["position"]) for end in ends]
        return layouts

    def placeholders_in(self, rows: pa.Table) -> dict[str, pa.Array]:
        """Returns which values are placeholders, for each column that has any."""
        return placeholders_in(rows, [field.name for field in self.fields])

    def has_placeholder(self, rows: pa.Table) -> pa.Array:
        """Returns true for each row that has one in any column."""
        return reduce(pc.or_, self.placeholders_in(rows).values(), pa.repeat(False, len(rows)))

    def _envelope_problems(self, rows: pa.RecordBatch, raw: pa.RecordBatch, operations: pa.Array) -> pa.Array:
        """Returns a problem for each record that cannot change a table, and otherwise null."""
        has_value = pc.invert(rows[f"{self.decoder.prefix}deleted"])
        is_unknown = pc.and_(has_value, pc.invert(pc.is_in(operations, _OPERATIONS)))
        lacks_row = pc.and_(pc.is_in(operations, _WITH_ROW), _struct(rows.to_struct_array(), "after").is_null())
        lacks_key = pc.and_(raw["_key"].is_null(), pc.not_equal(operations, "t"))
        return pc.coalesce(
            pc.if_else(is_unknown, "the value is not a change event of Debezium", None),
            pc.if_else(pc.and_(lacks_row, self.unwraps), _NO_ROW, None),
            pc.if_else(lacks_key, NO_KEY, None),
        )

    def _extra_problems(self, extras: pa.Array) -> pa.Array:
        """Returns a problem for each record whose values without a column would be lost or wrong."""
        if self._selected is not None and EXTRA.name not in self._selected:
            return pc.if_else(extras.is_valid(), _EXTRA_NOT_CHOSEN, None)
        if self.has_envelopes and not self.unwraps:  # events keep their placeholders
            return pa.nulls(len(extras), pa.string())
        if self.unwraps and not is_json_text(self.schema.field(EXTRA.name)):
            return pc.if_else(extras.is_valid(), _EXTRA_IS_TAKEN, None)
        return pc.if_else(has_placeholder_in_json(extras), _PLACEHOLDER_IN_EXTRA, None)

    def _with_errors(self, rows: pa.RecordBatch, raw: pa.RecordBatch, problems: pa.Array) -> pa.RecordBatch:
        """Makes the records bad that have a problem."""
        error = f"{self.decoder.prefix}error"
        value = f"{self.decoder.prefix}value"
        rows = _with_column(rows, error, pc.coalesce(rows[error], problems))
        return _with_column(rows, value, pc.if_else(problems.is_valid(), raw["_value"], rows[value]))

    def _old_keys(self, raw: pa.RecordBatch) -> pa.Array:
        headers = last_header(raw, _OLD_KEY_HEADER)
        if headers.null_count == len(headers):
            return headers
        ids = [None if header is None else id_in_header(self.decoder.key, header) for header in headers.to_pylist()]
        return pa.array(ids, pa.binary())

    def _unwrapped(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        columns = _struct(rows.to_struct_array(), "after").flatten()
        if len(columns) < len(self.fields):
            columns.append(rows[self._extra])
        return pa.RecordBatch.from_arrays([*columns, *(rows[field.name] for field in self._own)], schema=self.schema)

    def _wanted_extras(self, extras: pa.Array) -> pa.Array:
        """Returns those parts of `_extra` that belong to the rows. Envelopes are always decoded completely."""
        if not self.has_envelopes or extras.null_count == len(extras):
            return extras
        texts = [None if text is None else self._extra_of_row(text) for text in extras.to_pylist()]
        return pa.array(texts, pa.string())

    def _extra_of_row(self, extra_of_envelope: str) -> str | None:
        extra = parse(extra_of_envelope.encode())
        if self.unwraps:
            extra = extra.get("after") if isinstance(extra, dict) else None
        if isinstance(extra, dict) and self._selected is not None:
            extra = {name: value for name, value in extra.items() if name in self._selected}
        return dump(extra) if extra else None


def _source_facts(source: pa.StructArray, operations: pa.Array) -> dict[str, pa.Array]:
    """Returns the facts that are in the `source` of envelopes."""
    server_ids = _field(source, "server_id", pa.int64())
    return {
        "source": source_names(*(_field(source, name, pa.string()) for name in ("name", "db", "schema", "table"))),
        "lsn": _field(source, "lsn", pa.int64()),
        "binlog": binlog_positions(_field(source, "file", pa.string()), _field(source, "pos", pa.int64())),
        "server_id": pc.if_else(pc.equal(server_ids, _ID_IN_SNAPSHOTS), _NO_ID, server_ids),
        "mark": pc.if_else(operations.is_valid(), marks_of(_field(source, "snapshot", pa.string())), None),
    }


def _column_for(columns: pa.StructType, source: str, has_type: Callable[[pa.DataType], bool]) -> pa.Field | None:
    """Returns the first column of a field with such a type. One stray record may have taken the field's own name."""
    return next((column for column in columns if source_of(column) == source and has_type(column.type)), None)


def _struct(values: pa.StructArray, source: str) -> pa.StructArray:
    """Returns a field of structs. Plain JSON has no column for one that was always null."""
    return _values_of(values, _column_for(values.type, source, pa.types.is_struct), pa.struct([]))


def _field(values: pa.StructArray, source: str, kind: pa.DataType) -> pa.Array:
    """Returns a field of scalars, or nulls if there is none of this type."""
    return _values_of(values, _column_for(values.type, source, kind.equals), kind)


def _values_of(values: pa.StructArray, column: pa.Field | None, default_type: pa.DataType) -> pa.Array:
    if column is None:
        return pa.nulls(len(values), default_type)
    return pc.struct_field(values, [values.type.get_field_index(column.name)])


def _with_column(rows: pa.RecordBatch, name: str, values: pa.Array) -> pa.RecordBatch:
    return rows.set_column(rows.schema.get_field_index(name), rows.field(name), values)
