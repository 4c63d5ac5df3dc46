"""Turns batches of undecoded records into rows with one schema."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.registry_client import RegistryClient
from ..schemas.schema import InvalidRecordError
from ..schemas.wire_format import header_name
from .contents import Contents, Problems, is_text
from .formats.times_of_day import LostTimes, without_invalid_times
from .framing import last_header
from .raw import OWN, RAW
from .sources import with_free_names, with_source
from .subject import Subject
from .writers import given_writer

type OnError = Literal["raise", "keep"]
CELLS_MAX: Final = 16 << 20
"""How many values, null or not, are decoded at once. A short record can have a long row."""
NO_REGISTRY: Final = (
    "The values of %s seem to name schemas, but no registry is known. Pass registry_url, or set KLAMM_REGISTRY_URL."
)


def seem_to_name_schemas(raw: pa.RecordBatch) -> bool:
    """Returns True if most values have a schema id in a header, or begin like a small one."""
    values = raw["_value"]
    has_id = pc.or_(last_header(raw, header_name("value")).is_valid(), pc.starts_with(values, b"\0\0"))
    return bool(2 * has_id.true_count > len(values) - values.null_count)


class KnownColumns(NamedTuple):
    """The columns that a table already has."""

    key: pa.StructType
    value: pa.StructType
    inferred_count: int
    """How many fields of `value` were inferred from plain JSON."""
    has_text: bool
    """The table began with values that have no format. Further ones are not bad, even if it has got columns since."""
    messages: Sequence[str] = ()
    """The Protobuf messages that its records have used."""


class Decoded(NamedTuple):
    """The rows for a batch of records."""

    rows: pa.RecordBatch
    keys: pa.StructArray | None
    """The decoded keys, with one field for each column. None if keys stay bytes."""
    lost_times: LostTimes


class Decoder:
    """Decodes the records of one topic. It can be pickled. Each thread needs its own copy, from `copy.deepcopy`.

    :param schema: for values without an id: an Arrow schema (of JSON), an Avro schema, or a Protobuf message class
    :param sample: records that show which Protobuf messages and further schemas are used, or the fields of plain JSON
    :param known: for a decoder that fills a table with the sample. JSON is read with the table's types.
    :param earlier: a decoder with the same topic and options, so that no schema is fetched again
    :raises RegistryError: the registry does not answer; the methods raise it too
    :raises InvalidSchemaError: `schema` cannot be used
    """

    def __init__(
        self,
        topic: str,
        registry: RegistryClient | None,
        *,
        schema: Any = None,
        prefix: str = "_",
        timezone: str | None = None,
        sample: pa.RecordBatch | None = None,
        known: KnownColumns | None = None,
        earlier: Decoder | None = None,
    ) -> None:
        if timezone is not None:
            pc.assume_timezone(pa.array([0], pa.timestamp("s")), timezone)  # refuses an unknown name
        if sample is None:
            sample = pa.RecordBatch.from_pylist([], RAW)
        self.topic = topic
        self.prefix = prefix
        self.key: Contents = Contents(
            earlier.key.subject if earlier else Subject(topic, "key", registry),
            sample,
            timezone=timezone,
            known=known.key if known else None,
            messages=known.messages if known else (),
            earlier=earlier.key if earlier else None,
        )
        self.value: Contents = Contents(
            earlier.value.subject if earlier else Subject(topic, "value", registry),
            sample,
            given=None if schema is None else given_writer(schema),
            timezone=timezone,
            known=known.value if known else None,
            inferred_count=known.inferred_count if known else 0,
            messages=known.messages if known else (),
            earlier=earlier.value if earlier else None,
        )
        has_schema = schema is not None or any(writer.is_registered for writer in self.value.writers)
        self.keeps_text = known is not None and known.has_text and not has_schema
        own_fields = self._own_fields()
        self.fields = with_free_names(list(self.value.type), {field.name for field in own_fields})
        """The columns for the value."""
        self.schema = pa.schema([*self.fields, *own_fields])
        self.width = _leaf_count(pa.struct(self.schema))
        self._listed_width = _listed_leaf_count(self.value.type)

    def _own_fields(self) -> list[pa.Field]:
        own = {name: pa.field(self.prefix + name, arrow_type) for name, arrow_type in OWN.items()}
        for field in self.key.type:  # several, if the versions cannot be united
            own[field.name] = with_source(field.with_name(self.prefix + field.name), f"{self.prefix}key")
        return list(own.values())

    def count_within_limit(self, raw: pa.RecordBatch) -> int:
        """Returns how many of the first records can be decoded at once, which is at least one."""
        cells = pc.cumulative_sum(self._cells(raw))
        return max(1, int(pc.less_equal(cells, CELLS_MAX).true_count))

    def _cells(self, raw: pa.RecordBatch) -> pa.Array:
        """Returns an upper bound for the values in each row. In JSON, two bytes can be a whole object in a list."""
        if not (self._listed_width and self.value.has_json):
            return pa.repeat(self.width, len(raw))
        object_counts = pc.count_substring(raw["_value"], b"{").fill_null(0).cast(pa.int64())
        return pc.add(pc.multiply(object_counts, self._listed_width), self.width)

    def is_kept_text(self, raw: pa.RecordBatch) -> pa.Array:
        """Returns true for each record whose value stays bytes beside the columns of others, and is not bad."""
        return is_text(raw["_value"]) if self.keeps_text else pa.repeat(False, len(raw))

    def decode(self, raw: pa.RecordBatch, on_error: OnError = "raise") -> Decoded:
        """Returns one row for each record.

        :raises InvalidRecordError: a record is bad, and `on_error` is "raise"
        """
        keys, key_problems = self.key.decode(raw, finds_all_errors=on_error == "keep")
        is_kept_text = self.is_kept_text(raw)
        values, problems = self._decode_values(_without_values(raw, is_kept_text), on_error)
        for row, problem in key_problems.items():  # no column has the bytes of a bad key
            problems[row] = f"{problem}; it is 0x{raw['_key'][row].as_py().hex()}"
        if problems and on_error == "raise":
            raise self.error_at(raw, min(problems), problems[min(problems)])
        messages = _messages(problems, len(raw))

        own = {name: raw[f"_{name}"] for name in ("partition", "offset", "timestamp", "key", "headers")}
        own["deleted"] = raw["_value"].is_null()
        own["error"] = messages
        own["value"] = raw["_value"]
        fields = []
        lost_times: LostTimes = Counter()
        if values is not None:  # a row has either its fields or its bytes
            has_bytes = pc.or_(messages.is_valid(), is_kept_text)
            own["deleted"] = pc.or_(own["deleted"], pc.and_not(values.is_null(), has_bytes))
            if key_problems:
                values = pc.if_else(messages.is_null(), values, None)
            values, lost_times = without_invalid_times(values)
            fields = values.flatten()
            no_bytes = pa.nulls(len(raw), pa.binary())
            own["value"] = pc.if_else(has_bytes, raw["_value"], None) if has_bytes.true_count else no_bytes
        if keys is not None:
            own.update(zip(keys.type.names, keys.flatten(), strict=True))
        return Decoded(pa.RecordBatch.from_arrays([*fields, *own.values()], schema=self.schema), keys, lost_times)

    def _decode_values(self, raw: pa.RecordBatch, on_error: OnError) -> tuple[pa.Array | None, Problems]:
        is_too_large = pc.greater(self._cells(raw), CELLS_MAX)
        values, problems = self.value.decode(_without_values(raw, is_too_large), finds_all_errors=on_error == "keep")
        too_large = dict.fromkeys(pc.indices_nonzero(is_too_large).to_pylist(), "the value has too many objects")
        return values, problems | too_large

    def error_at(self, raw: pa.RecordBatch, row: int, problem: str) -> InvalidRecordError:
        """Returns the error for a bad record."""
        place = f"partition {raw['_partition'][row]}, offset {raw['_offset'][row]}"
        error = InvalidRecordError(f"{self.topic}, {place}: {problem}")
        error.add_note('With on_error="keep", such records become rows with the columns _error and _value.')
        return error


def _without_values(raw: pa.RecordBatch, is_left_out: pa.Array) -> pa.RecordBatch:
    if not is_left_out.true_count:
        return raw
    return raw.set_column(RAW.get_field_index("_value"), "_value", pc.if_else(is_left_out, None, raw["_value"]))


def _messages(problems: Problems, count: int) -> pa.StringArray:
    """Returns the problem of each row, or null."""
    indexes = pc.index_in(pa.arange(0, count), pa.array(problems.keys(), pa.int64()))
    # A problem can quote a name from its record, which may have half of a surrogate pair.
    texts = [problem.encode(errors="backslashreplace") for problem in problems.values()]
    return pa.array(texts, pa.string()).take(indexes)


def _inner_types(arrow_type: pa.DataType) -> list[pa.DataType]:
    return [arrow_type.field(index).type for index in range(arrow_type.num_fields)]


def _leaf_count(arrow_type: pa.DataType) -> int:
    return sum(map(_leaf_count, _inner_types(arrow_type))) or 1


def _listed_leaf_count(arrow_type: pa.DataType) -> int:
    """Returns how many values the widest struct within a list or a map has."""
    inner_types = _inner_types(arrow_type)
    counts = list(map(_listed_leaf_count, inner_types))
    if not pa.types.is_struct(arrow_type):
        counts += [_leaf_count(inner) for inner in inner_types if pa.types.is_struct(inner)]
    return max(counts, default=0)
