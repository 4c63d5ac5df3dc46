"""Reads records as changes of a table, and takes the row out of Debezium's envelope.

Source: "Data change events" in the documentation of Debezium's connector for PostgreSQL.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import InvalidSchemaError
from ..decoding import Decoder
from ..formats.json_types import EXTRA
from ..formats.json_values import dump, parse
from ..formats.plain_json import ENVELOPE_FIELDS
from ..framing import last_header
from .facts import new_facts
from .keys import id_in_header, key_ids
from .placeholders import placeholders_in

OLD_KEY_HEADER: Final = "__debezium.oldkey"
NO_KEY: Final = "the change has no key; give the database's table a primary key, or set message.key.columns"
_NEW_KEY_HEADER: Final = "__debezium.newkey"
_WITH_ROW: Final = pa.array(["r", "c", "u"])
_OPERATIONS: Final = pa.array(["r", "c", "u", "d", "t"])


class Changes(NamedTuple):
    """One row for each record, in both tables."""

    rows: pa.Table
    facts: pa.Table
    """With the schema `FACTS`."""


def are_envelopes(decoder: Decoder, sample: pa.RecordBatch) -> bool:
    """Returns True if most values of the sample are events of Debezium, or if it has none and the schema is theirs."""
    fields = {field.name: field.type for field in decoder.value.type}
    if not {*fields, *decoder.value.blank_names} >= ENVELOPE_FIELDS or fields.get("op") != pa.string():
        return False
    rows = decoder.decode(sample[: decoder.count_within_limit(sample)], "keep").rows
    has_value = pc.and_(rows[f"{decoder.prefix}error"].is_null(), pc.invert(rows[f"{decoder.prefix}deleted"]))
    return bool(2 * pc.is_in(rows["op"], _OPERATIONS).true_count >= has_value.true_count)


class ChangeReader:
    """Decodes records together with their facts. Bad records get an error in their row.

    :param has_envelopes: the values are events of Debezium
    :param unwrap: the columns of such an event are those of its `after`
    :raises InvalidSchemaError: one of those has the name of a column such as `_offset`
    """

    def __init__(self, decoder: Decoder, *, has_envelopes: bool, unwrap: bool) -> None:
        self.decoder = decoder
        self.has_envelopes = has_envelopes
        self._unwraps = has_envelopes and unwrap
        self._selected: Collection[str] | None = None
        self._own = list(decoder.schema)[decoder.value.type.num_fields :]
        self.fields: list[pa.Field] = self._unwrapped_fields() if self._unwraps else list(decoder.value.type)
        """The columns for the value."""
        self.schema = pa.schema([*self.fields, *self._own])
        if taken := {field.name for field in self.fields} & {field.name for field in self._own}:
            raise InvalidSchemaError(
                f"{decoder.topic} has a field named {min(taken)}; choose another prefix, such as 'kafka_'"
            )

    def _unwrapped_fields(self) -> list[pa.Field]:
        types = {field.name: field.type for field in self.decoder.value.type}
        fields = list(types["after"]) if pa.types.is_struct(types.get("after", pa.null())) else []
        has_extra = EXTRA.name in types and EXTRA.name not in {field.name for field in fields}
        return [*fields, *[EXTRA] * has_extra]

    def select(self, names: Collection[str]) -> None:
        """Says that only these fields are needed. The others may then be null."""
        self._selected = names
        if not self.has_envelopes:
            self.decoder.value.select(names)

    def read(self, raw: pa.RecordBatch) -> Changes:
        """Returns the changes that these records make."""
        prefix = self.decoder.prefix
        rows, keys = self.decoder.decode(raw, "keep")
        operations = _field(rows, "op", kind=pa.string()) if self.has_envelopes else pa.nulls(len(raw), pa.string())
        if self.has_envelopes:
            rows = self._with_errors(rows, raw, operations)
        is_good = rows[f"{prefix}error"].is_null()
        is_delete = pc.and_(is_good, pc.or_kleene(rows[f"{prefix}deleted"], pc.equal(operations, "d")).fill_null(False))
        is_truncate = pc.and_(is_good, pc.equal(operations, "t").fill_null(False))
        # The tombstone after an envelope has the header too, but the envelope has already ended the row.
        is_event = pc.equal(operations, "d") if self.has_envelopes else is_delete

        facts = new_facts(
            len(raw),
            key=pc.if_else(is_truncate, None, key_ids(self.decoder.key, keys, raw["_key"])),
            partition=raw["_partition"],
            offset=raw["_offset"],
            time_ms=raw["_timestamp"],
            lsn=_field(rows, "source", "lsn", kind=pa.int64()) if self.has_envelopes else pa.nulls(len(raw)),
            is_delete=is_delete,
            is_truncate=is_truncate,
            has_new_key=pc.and_(is_event, last_header(raw, _NEW_KEY_HEADER).is_valid()),
            old_key=self._old_keys(raw),
        )
        return Changes(pa.table(self._unwrapped(rows) if self._unwraps else rows), facts)

    def placeholders_in(self, rows: pa.Table) -> dict[str, pa.Array]:
        """Returns which values are placeholders, for each column that has any."""
        return placeholders_in(rows, [field.name for field in self.fields])

    def _with_errors(self, rows: pa.RecordBatch, raw: pa.RecordBatch, operations: pa.Array) -> pa.RecordBatch:
        """Makes the records bad that no table can be changed by."""
        prefix = self.decoder.prefix
        has_value = pc.invert(rows[f"{prefix}deleted"])
        is_unknown = pc.and_(has_value, pc.invert(pc.is_in(operations, _OPERATIONS)))
        lacks_row = pc.and_(pc.is_in(operations, _WITH_ROW), _struct(rows, "after").is_null())
        lacks_key = pc.and_(raw["_key"].is_null(), pc.not_equal(operations, "t"))
        problems = pc.coalesce(
            rows[f"{prefix}error"],
            pc.if_else(pc.or_(is_unknown, lacks_row), "the value is not a change event of Debezium", None),
            pc.if_else(lacks_key, NO_KEY, None),
        )
        rows = _with_column(rows, f"{prefix}error", problems)
        return _with_column(rows, f"{prefix}value", pc.if_else(problems.is_valid(), raw["_value"], None))

    def _old_keys(self, raw: pa.RecordBatch) -> pa.Array:
        headers = last_header(raw, OLD_KEY_HEADER)
        if headers.null_count == len(headers):
            return headers
        ids = [None if header is None else id_in_header(self.decoder.key, header) for header in headers.to_pylist()]
        return pa.array(ids, pa.binary())

    def _unwrapped(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        columns = _struct(rows, "after").flatten()
        if len(columns) < len(self.fields):
            extras = [None if text is None else self._extra_of_row(text) for text in rows[EXTRA.name].to_pylist()]
            columns.append(pa.array(extras, pa.string()))
        return pa.RecordBatch.from_arrays([*columns, *(rows[field.name] for field in self._own)], schema=self.schema)

    def _extra_of_row(self, extra_of_envelope: str) -> str | None:
        extra = parse(extra_of_envelope.encode()).get("after")
        if isinstance(extra, dict) and self._selected is not None:
            extra = {name: value for name, value in extra.items() if name in self._selected}
        return dump(extra) if extra else None


def _struct(rows: pa.RecordBatch, name: str) -> pa.StructArray:
    """Returns a column of structs. Plain JSON has none for a field that was always null."""
    is_struct = name in rows.column_names and pa.types.is_struct(rows[name].type)
    return rows[name] if is_struct else pa.nulls(len(rows), pa.struct([]))


def _field(rows: pa.RecordBatch, *path: str, kind: pa.DataType) -> pa.Array:
    """Returns the field at the end of a path, or nulls if there is none of this type."""
    values = rows.to_struct_array()
    for name in path:
        if not pa.types.is_struct(values.type) or name not in values.type.names:
            return pa.nulls(len(rows), kind)
        values = pc.struct_field(values, [values.type.get_field_index(name)])
    return values if values.type == kind else pa.nulls(len(rows), kind)


def _with_column(rows: pa.RecordBatch, name: str, values: pa.Array) -> pa.RecordBatch:
    return rows.set_column(rows.schema.get_field_index(name), rows.field(name), values)
