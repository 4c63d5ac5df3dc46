"""Writes the rows of a DataFrame to a topic, some thousand at a time."""

import marshal
import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import cache, partial
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Final, Literal, NamedTuple, Unpack, get_args

import pyarrow as pa
import pyarrow.compute as pc

from ..client.arguments import FOR_ANY_RECORD
from ..client.process import without_collector
from ..client.producer import Producer, mark_internal
from ..client.strategies.partitioner import DEFAULT_PARTITIONER, PartitionerName
from ..client.strategies.placement import is_compacted
from ..cluster.topic_names import topic_name_error
from ..operations.key_placement import reason_not_to_write_keys
from ..operations.topic_limits import TopicLimits
from ..proto.errors import InvalidTopicError, KafkaError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError
from ..schemas import wire_format
from ..schemas.protobuf.files import load
from ..schemas.protobuf.records import IndexedCodec
from ..schemas.protobuf.wire import write_indexes
from ..schemas.record_encoder import choose_schema
from ..schemas.registry_client import RegistryClient
from ..schemas.schema import InvalidRecordError, InvalidSchemaError, SchemaType
from ..schemas.subjects import Draft, register, writable_schema
from .connection import Connection, ConnectionArguments
from .contents import JSON_OBJECT
from .decoding import NO_REGISTRY, seem_to_name_schemas
from .formats import Columns, format_of
from .formats.casts import family, taken
from .formats.json_types import EXTRA
from .formats.unknown_fields import UNKNOWN, split_unknown
from .interfaces import RecordProducer
from .raw import ICEBERG_NAMES, OWN, RAW
from .scanning import scan

_ROWS_MAX: Final = 20_000
_BYTES_MAX: Final = 8 << 20
_CHECKED_BYTES_MAX: Final = 32 << 20
"""If the checked records of a frame are larger, they wait in a temporary file."""
_IN_MEMORY: Final = {
    "pyarrow.Table",
    "pyarrow.RecordBatch",
    "pyarrow.ChunkedArray",
    "pandas.DataFrame",
    "polars.DataFrame",
}
_CONVERSION_ERRORS: Final = (pa.ArrowInvalid, pa.ArrowTypeError, OverflowError)
_LEFTOVERS: Final = {UNKNOWN: "binary", EXTRA.name: "string"}
"""The columns in which a scan keeps the fields that have no column, with the families of their types."""
_UNNAMED_INDEX: Final = "__index_level_"
"""Begins the name of the column in which pyarrow has a level of a pandas index that has no name."""
_PRODUCER: Final[dict[str, Any]] = {
    **FOR_ANY_RECORD,
    "linger_ms": 100,
    "batch_size": 256 << 10,
    "compression_type": "lz4",
    "transaction_timeout_ms": 900_000,  # the most that brokers allow by default
}


def write(
    topic: str,
    frame: Any,
    *,
    key: str | Sequence[str] | None = None,
    partitioner: PartitionerName | None = None,
    format: Literal["avro", "protobuf", "json"] | None = None,
    message: str | None = None,
    transactional_id: str | None = None,
    prefix: str = "_",
    **arguments: Unpack[ConnectionArguments],
) -> int:
    """Writes one record for each row, and returns their number once all are acknowledged.

    A frame in memory is checked completely before its first record is sent. A scan, a query or another stream is sent
    as it is read, so a row that does not fit can leave earlier rows in the topic.

    Example:

        import polars
        from klamm.tables import write

        prices = polars.DataFrame({"item": ["tea", "milk"], "cents": [350, 120]})
        print(write("prices", prices, key="item"), "records written")

    :param topic: the name of the topic
    :param frame: anything with `__arrow_c_stream__`, such as a frame of polars or pandas, a query of DuckDB, or a scan
    :param key: the column with the keys, or a list of columns for keys with fields. They also stay in the value.
    :param partitioner: places keys as Kafka's Java client does ("murmur2_random"), or as confluent-kafka does
        ("consistent_random"). The default is the first, and refuses a compacted topic that has its keys elsewhere.
    :param format: for a subject that does not exist yet. The default is Avro, or plain JSON if no registry is known.
    :param message: the name of the values' Protobuf message, if it is not the first one of its schema
    :param transactional_id: readers of committed records see all rows or none. The call may take up to 15 minutes.
    :param prefix: of the columns that `scan` adds, such as `_key` and `_timestamp`
    :param arguments: keyword arguments, such as `bootstrap_servers` and `registry_url`. `ConnectionArguments` describes
        each one.
    :raises InvalidRecordError: a row does not fit the schema; the message has its number, counted from 0
    :raises InvalidSchemaError: the format has no type for a column, the subject has another format or a rule that
        writers must apply, or the topic's newest records have schemas and no registry is known
    :raises TypeError: `frame` is not a table
    :raises ValueError: a pandas index has no name and is not made of integers, or another argument is not valid
    :raises KafkaError: the topic would refuse a record, its retention would delete one at once, or one was not
        acknowledged. A note on each error says which rows were written.
    """
    if format not in (None, "avro", "protobuf", "json"):
        raise ValueError(f'format must be "avro", "protobuf" or "json", not {format!r}')
    if partitioner not in (None, *get_args(PartitionerName)):
        raise ValueError(f'partitioner must be "murmur2_random" or "consistent_random", not {partitioner!r}')
    if problem := topic_name_error(topic):  # before a schema is registered for it
        raise InvalidTopicError(problem)
    if not hasattr(frame, "__arrow_c_stream__") or hasattr(frame, "to_frame"):
        raise TypeError(f"a {type(frame).__name__} cannot be written; pass a DataFrame or a pyarrow.Table")
    if hasattr(frame, "reset_index"):
        frame = _with_index_as_columns(frame)

    connection = Connection(**arguments)
    count = 0
    with ExitStack() as stack:
        reader = stack.enter_context(_reader_of(frame))
        registry = connection.registry()
        has_fields = any(not name.startswith(prefix) for name in reader.schema.names)
        has_keys = bool(key) or (key is None and f"{prefix}key" in reader.schema.names)
        checks_keys = has_keys and partitioner is None and "partitioner" not in (connection.kafka or ())
        chooses_format = format is None and has_fields
        no_tombstones: str | None = None
        if checks_keys and registry is not None:  # these come first, because `_Records` registers a schema
            no_tombstones = _check_keys(topic, connection)
        if chooses_format and registry is not None:
            _refuse_schema_beside_json(topic, registry, arguments)
        records = _Records(topic, registry, reader.schema, key, format, message, prefix)
        if checks_keys and registry is None:
            no_tombstones = _check_keys(topic, connection)
        if chooses_format and registry is None:
            _refuse_json_beside_schemas(topic, arguments)
        try:
            limits = cache(partial(_limits_of, topic, connection))
            slices = _unexpired(_encoded_slices(reader, records), limits)
            if no_tombstones is not None:
                slices = _until_tombstone(slices, no_tombstones)
            if _is_in_memory(frame):
                spool = stack.enter_context(SpooledTemporaryFile(_CHECKED_BYTES_MAX))
                slices = _all_checked(slices, limits(), spool)
            producer = stack.enter_context(_producer(connection, transactional_id, partitioner))
            if transactional_id is not None:
                stack.enter_context(producer.transaction())
            for rows in slices:
                without_collector(partial(_send, producer, topic, rows, count))
                count += len(rows.values)
        except Exception as error:
            error.add_note("No row was committed." if transactional_id else f"Rows written before that: {count}.")
            raise
    return count


def _reader_of(frame: Any) -> pa.RecordBatchReader:
    """Returns the frame's rows.

    :raises InvalidRecordError: a column of pandas holds objects that have no common type
    """
    try:
        return pa.RecordBatchReader.from_stream(frame)
    except _CONVERSION_ERRORS:
        if not hasattr(frame, "iloc") or not _is_in_memory(frame):
            raise
        # pyarrow names no row, so look for the shortest beginning of the frame that it refuses.
        row = bisect_left(range(len(frame)), True, key=lambda last: bool(_unconvertible_column(frame.iloc[: last + 1])))
        if row == len(frame):
            raise
        problem = _unconvertible_column(frame.iloc[: row + 1])
        raise InvalidRecordError(f"row {row} does not fit: {problem}") from None


def _unconvertible_column(frame: Any) -> str | None:
    """Describes the first column of a pandas frame that Arrow cannot hold, if there is one."""
    for name, column in frame.items():
        try:
            pa.array(column, from_pandas=True)
        except _CONVERSION_ERRORS as error:
            return f"its value in the column {name!r} has no type in common with the earlier ones ({error})"
    return None


def _with_index_as_columns(frame: Any) -> Any:
    """Turns the named levels of a pandas index into columns. pandas leaves one out if its values form a range."""
    names = [name for name in frame.index.names if name is not None]
    for name in reversed(names):
        is_copy = name in frame and list(frame[name]) == list(frame.index.get_level_values(name))
        frame = frame.reset_index(name, drop=is_copy)
    return frame


def _check_unnamed_index(schema: pa.Schema) -> None:
    """Raises a `ValueError` if an index that is not written may be more than the numbers of the rows."""
    for column in schema:
        may_be_left_out = pa.types.is_integer(column.type) or pa.types.is_null(column.type)
        if column.name.startswith(_UNNAMED_INDEX) and not may_be_left_out:
            raise ValueError(
                f"the frame has an index of {column.type} without a name. To write it, name it with "
                'frame.rename_axis("NAME"). To leave it out, use frame.reset_index(drop=True)'
            )


def _refuse_json_beside_schemas(topic: str, arguments: ConnectionArguments) -> None:
    """Raises an error if the topic's newest records name schemas.

    A user who has forgotten to name the registry would add plain JSON to a topic that its consumers decode.
    """
    if seem_to_name_schemas(_newest_records(topic, arguments)):
        raise InvalidSchemaError(f'{NO_REGISTRY % topic} To write plain JSON anyway, pass format="json".')


def _refuse_schema_beside_json(topic: str, registry: RegistryClient, arguments: ConnectionArguments) -> None:
    """Raises an error if the topic has no schema yet, and its newest records are JSON."""
    if choose_schema(registry, wire_format.subject_of(topic, "value"), None):
        return
    newest = _newest_records(topic, arguments)
    if pc.all(pc.match_substring_regex(newest["_value"], JSON_OBJECT)).as_py() and not seem_to_name_schemas(newest):
        raise InvalidSchemaError(
            f"{topic} has JSON without schema ids, which scans could not read beside a schema. "
            'To write plain JSON, pass registry_url="". To create a schema anyway, pass format="avro".'
        )


def _check_keys(topic: str, connection: Connection) -> str | None:
    """Raises a `KafkaError` if keys would miss their earlier records in a compacted topic.

    If the user may not see whether the topic is compacted, it returns the reason instead, to refuse only tombstones.
    """
    compacted: bool | None = None
    reason: str | None = None
    with suppress(UnknownTopicOrPartitionError, TopicAuthorizationFailedError), connection.source() as source:
        with suppress(TopicAuthorizationFailedError):
            compacted = is_compacted(source.topic_settings(topic))
        if compacted is not False:
            reason = reason_not_to_write_keys(source, topic, 'partitioner="{}"')
    if compacted and reason:
        raise KafkaError(f"{reason}. No row was written.")
    return reason


def _newest_records(topic: str, arguments: ConnectionArguments) -> pa.RecordBatch:
    """Returns a few undecoded records, or none if the topic does not exist or may not be read."""
    batches = [pa.RecordBatch.from_pylist([], RAW)]
    with suppress(UnknownTopicOrPartitionError, TopicAuthorizationFailedError):
        batches += scan(topic, offset="-3", columns=RAW.names, raw=True, progress=False, **arguments).reader()
    return pa.concat_batches(batches)


class _Encoded(NamedTuple):
    """The records for some rows."""

    values: list[bytes | None]
    keys: list[bytes | None]
    headers: list[Any]
    times_ms: list[int | None]


def _encoded_slices(reader: pa.RecordBatchReader, records: _Records) -> Iterator[_Encoded]:
    first = 0
    for rows in _slices(reader):
        yield without_collector(partial(records.of, rows, first))
        first += len(rows)


def _is_in_memory(frame: Any) -> bool:
    """Goes by the class, because a query also has a length, and would run to find it."""
    return any(f"{cls.__module__.partition('.')[0]}.{cls.__name__}" in _IN_MEMORY for cls in type(frame).__mro__)


def _limits_of(topic: str, connection: Connection) -> TopicLimits:
    """Returns the limits. Writing needs no permission to see the topic's settings, so they can be missing."""
    settings: Mapping[str, str] = {}
    with suppress(UnknownTopicOrPartitionError, TopicAuthorizationFailedError), connection.source() as source:
        try:
            settings = source.topic_settings(topic)
        except UnknownTopicOrPartitionError:
            with _producer(connection, None) as producer:
                producer.partitions_for(topic)  # creates the topic, if the first record would
            settings = source.topic_settings(topic)
    return TopicLimits(
        topic, settings, connection.kafka, _PRODUCER["compression_type"], lambda: int(time.time() * 1000)
    )


def _unexpired(slices: Iterable[_Encoded], limits: Callable[[], TopicLimits]) -> Iterator[_Encoded]:
    """Stops at a record that retention would delete at once. Brokers accept those, so streams need this check too."""
    first = 0
    for rows in slices:
        has_times = rows.times_ms.count(None) < len(rows.times_ms)
        if has_times and (expired := limits().expiry_of(rows.times_ms)):
            index, refusal = expired
            refusal.add_note(f"Row {first + index} does not fit the topic.")
            raise refusal
        yield rows
        first += len(rows.values)


def _until_tombstone(slices: Iterable[_Encoded], reason: str) -> Iterator[_Encoded]:
    """Raises a `KafkaError` with this reason at the first slice that has a key without a value."""
    for rows in slices:
        if any(key is not None and value is None for key, value in zip(rows.keys, rows.values, strict=True)):
            raise KafkaError(reason)
        yield rows


def _all_checked(slices: Iterable[_Encoded], limits: TopicLimits, spool: IO[bytes]) -> Iterator[_Encoded]:
    """Encodes and checks all records, and then returns them. Encoding them twice would take longer than the spool."""
    sizes = []
    first = 0
    for rows in slices:
        for row, refusal in enumerate(map(limits.refusal_of, *rows, strict=False), first):
            if refusal is not None:
                refusal.add_note(f"Row {row} does not fit the topic.")
                raise refusal
        sizes.append(spool.write(marshal.dumps(tuple(rows))))
        first += len(rows.values)
    spool.seek(0)
    return (_Encoded(*marshal.loads(spool.read(size))) for size in sizes)


def _send(producer: RecordProducer, topic: str, rows: _Encoded, first: int) -> None:
    """Sends rows, and waits until all are acknowledged. `first` is the number of the first row in the frame."""
    deliveries = []
    try:
        for value, key, headers, timestamp_ms in zip(*rows, strict=True):
            deliveries.append(producer.send(topic, value, key, headers, timestamp_ms=timestamp_ms))
        producer.flush()
    except KafkaError as error:
        _note_failed_row(error, first + len(deliveries), first)
        raise
    for row, delivery in enumerate(deliveries, first):
        failure = delivery.exception
        if failure is not None:
            _note_failed_row(failure, row, first)
            raise failure


def _note_failed_row(error: KafkaError, row: int, first: int) -> None:
    error.add_note(f"Row {row} has failed. Other rows from {first} on may have reached the topic.")


def _producer(
    connection: Connection, transactional_id: str | None, partitioner: PartitionerName | None = None
) -> AbstractContextManager[RecordProducer]:
    if connection.kafka is None:
        arguments = _PRODUCER | connection.arguments
        named = partitioner or DEFAULT_PARTITIONER  # `write` has made the producer's check already
        producer = Producer(**arguments, transactional_id=transactional_id, partitioner=named)
        mark_internal(producer)
        return producer
    from .kafka_producer import KafkaProducer

    kafka = connection.kafka if partitioner is None else {**connection.kafka, "partitioner": partitioner}
    return KafkaProducer(kafka, transactional_id, _PRODUCER["transaction_timeout_ms"])


def _slices(reader: pa.RecordBatchReader) -> Iterator[pa.RecordBatch]:
    """Yields the rows in batches of at most `_ROWS_MAX` rows and about `_BYTES_MAX` bytes."""
    for batch in reader:
        rows_that_fit = _BYTES_MAX * len(batch) // (batch.nbytes + 1)
        step = max(1, min(_ROWS_MAX, rows_that_fit))
        for start in range(0, len(batch), step):
            yield batch.slice(start, step)


class _Records:
    """Knows which columns become which part of a record."""

    def __init__(
        self,
        topic: str,
        registry: RegistryClient | None,
        schema: pa.Schema,
        key: str | Sequence[str] | None,
        format: str | None,
        message: str | None,
        prefix: str,
    ) -> None:
        is_from_sink = "_offset" in schema.names and "_partition" not in schema.names and "_deleted" not in schema.names
        renamed = ICEBERG_NAMES if is_from_sink else {}
        own_columns = {name: renamed.get(prefix + name, prefix + name) for name in OWN}
        self._own = {name: column for name, column in own_columns.items() if column in schema.names}
        for name in ("timestamp", "headers", "deleted", "value"):
            wanted = family(OWN[name])
            if name in self._own and not family(schema.field(self._own[name]).type).endswith((wanted, "null")):
                raise ValueError(
                    f"{self._own[name]} must be of the type {wanted}; to write it as a field, change prefix"
                )
        _check_unnamed_index(schema)
        self._fields = [
            name for name in schema.names if name not in self._own.values() and not name.startswith(_UNNAMED_INDEX)
        ]
        self._key = self._own.get("key") if key is None else key
        key_columns = [self._key] if isinstance(self._key, str) else self._key or []
        if missing := set(key_columns) - set(schema.names):
            raise ValueError(f"key: the frame has no column {min(missing)!r}; it has {', '.join(schema.names)}")
        if not self._fields and "value" not in self._own and "deleted" not in self._own:
            raise ValueError("the frame has no column for the values")

        empty = pa.RecordBatch.from_struct_array(pa.nulls(0, pa.struct(schema)))
        new_encoder = partial(_Encoder, topic, registry, is_scanned="offset" in self._own)
        self._values = new_encoder("value", self._values_in(empty).type, format, message)
        self._keys = new_encoder("key", self._keys_in(empty).type, self._values.format)
        if self._keys.columns is None and pa.types.is_floating(self._keys_in(empty).type):
            # pandas makes floats of integers with nulls, and "1.0" is another key than "1".
            raise ValueError(f"key: {self._key} has floats; cast it to integers or strings")
        # Such a header would name another schema than the id that is now in front.
        self._stale = {
            wire_format.header_name(encoder.part) for encoder in (self._keys, self._values) if encoder.columns
        }

    def _values_in(self, rows: pa.RecordBatch) -> pa.Array:
        return rows.select(self._fields).to_struct_array() if self._fields else pa.nulls(len(rows))

    def _keys_in(self, rows: pa.RecordBatch) -> pa.Array:
        if isinstance(self._key, str):
            return rows[self._key]
        return rows.select(self._key).to_struct_array() if self._key else pa.nulls(len(rows))

    def of(self, rows: pa.RecordBatch, first: int) -> _Encoded:
        """Returns the value, key, headers and timestamp of each row. `first` is the number of the first row."""
        own = {name: rows[self._own[name]] if name in self._own else pa.nulls(len(rows)) for name in OWN}
        bad_row = pc.index(own["error"].is_valid(), True).as_py()
        if bad_row >= 0:
            raise InvalidRecordError(f"row {first + bad_row} is a bad record; filter by {self._own['error']} first")
        self._check_undecoded(rows, own["value"], first)

        deleted = own["deleted"].cast(pa.bool_()).fill_null(False)
        values = self._values.encode(self._values_in(rows), pc.or_(deleted, own["value"].is_valid()), first)
        if own["value"].null_count < len(rows):
            undecoded = zip(values, own["value"].to_pylist(), deleted.to_pylist(), strict=True)
            values = [value if given is None or is_deleted else given for value, given, is_deleted in undecoded]

        key_column = self._keys_in(rows)
        keys = self._keys.encode(key_column, key_column.is_null(), first)
        headers = [self._header_pairs(structs) if structs else structs for structs in own["headers"].to_pylist()]
        times = own["timestamp"].cast(OWN["timestamp"], safe=False).cast(pa.int64()).to_pylist()
        return _Encoded(values, keys, headers, times)

    def _check_undecoded(self, rows: pa.RecordBatch, undecoded: pa.Array, first: int) -> None:
        """Refuses a row with both fields and the bytes of a value, as after a repair. The bytes would be written."""
        if undecoded.null_count == len(rows):
            return
        key_columns = [self._key] if isinstance(self._key, str) else self._key or []
        for name in self._fields:
            row = pc.index(pc.and_(undecoded.is_valid(), rows[name].is_valid()), True).as_py()
            if row >= 0 and name not in key_columns:
                column = self._own["value"]
                raise InvalidRecordError(
                    f"row {first + row} has both fields and {column}; drop {column}, or the fields"
                )

    def _header_pairs(self, headers: list[dict[str, Any]]) -> list[tuple[str, bytes | None]]:
        return [(header["name"], header["value"]) for header in headers if header["name"] not in self._stale]


class _Encoder:
    """Encodes the keys or the values with the latest schema of their subject. It registers one if there is none."""

    def __init__(
        self,
        topic: str,
        registry: RegistryClient | None,
        part: wire_format.Part,
        arrow_type: pa.DataType,
        format: str | None,
        message: str | None = None,
        *,
        is_scanned: bool,
    ) -> None:
        self.part = part
        self.format = format
        self._start = b""  # what each record begins with: the schema's id, and Protobuf's indexes
        self.columns: Columns | None = None  # None: bytes stay as they are, and all else becomes text
        if pa.types.is_null(arrow_type):
            return
        for name, kind in _LEFTOVERS.items():  # they are never fields of a new schema
            known, _ = split_unknown(pa.nulls(0, arrow_type), name, kind)
            arrow_type = known.type
        if registry is None:
            if format not in (None, "json"):
                raise InvalidSchemaError(f"the format {format} needs a schema registry; pass registry_url")
            from .formats.json import columns_of_type  # here, because its libraries take time to import

            self.columns = columns_of_type(arrow_type) if pa.types.is_nested(arrow_type) else None
            return
        subject = wire_format.subject_of(topic, part)
        if chosen := choose_schema(registry, subject, None):
            schema_id = chosen.id
            schema = writable_schema(registry, schema_id, subject)  # needs no Protobuf compiler
        elif pa.types.is_nested(arrow_type):
            if not is_scanned:  # a scan has the type null only if its schema says so
                _require_types(arrow_type, part)
            schema_type = SchemaType((format or "avro").upper())
            schema = format_of(schema_type).schema_for(arrow_type, message or part.title())
            schema_id = register(registry, subject, Draft(schema))[-1].id
            writable_schema(registry, schema_id, subject)  # the registry may have added rules
        else:
            return
        self.format = schema.type.lower()
        if part == "value" and format not in (None, self.format):
            raise InvalidSchemaError(f"{subject} has the format {self.format}, and not {format}")
        indexes: tuple[int, ...] = (0,)
        self._start = wire_format.frame(schema_id, b"")
        if schema.type is SchemaType.PROTOBUF:
            indexes = IndexedCodec(load(schema, for_records=True), message or "").indexes
            self._start += write_indexes(indexes)
        self.columns = format_of(schema.type).columns(schema, indexes)

    def encode(self, values: pa.Array, absent: pa.Array, first: int) -> list[bytes | None]:
        """Returns the bytes for each row, or None where `absent` is true."""
        if self.columns is None:
            return [
                value if value is None or type(value) is bytes else str(value).encode() for value in values.to_pylist()
            ]
        for name in _LEFTOVERS:
            if name not in getattr(self.columns.type, "names", ()):
                values = self._without_leftovers(values, name, absent, first)
        if getattr(values.type, "names", ()) == ["value"] and not pa.types.is_struct(self.columns.type):
            values = values.field(0)  # as a scan gives it for a schema without fields, such as "string"
        if not absent.true_count:
            return self._encoded(self.columns, values, range(first, first + len(values)))
        present = pc.indices_nonzero(pc.invert(absent))
        encoded = iter(self._encoded(self.columns, taken(values, present), pc.add(present, first).to_pylist()))
        return [None if is_absent else next(encoded) for is_absent in absent.to_pylist()]

    def _without_leftovers(self, values: pa.Array, name: str, absent: pa.Array, first: int) -> pa.Array:
        """Removes one of `_LEFTOVERS`, or raises an `InvalidRecordError` if it has a value."""
        known, unknown = split_unknown(values, name, _LEFTOVERS[name])
        row = pc.index(pc.and_not(unknown.is_valid(), absent), True).as_py()
        if row >= 0:
            problem = f"{name} has fields that this schema cannot hold; drop or rename that column"
            raise InvalidRecordError(f"the {self.part} of row {first + row} does not fit: {problem}")
        return known

    def _encoded(self, columns: Columns, values: pa.Array, rows: Sequence[int]) -> list[bytes | None]:
        """Encodes values whose row numbers are `rows`. After an error, it finds the bad row by halving."""
        try:
            return [self._start + data for data in columns.encode(values)] if rows else []
        except InvalidRecordError as error:
            if len(rows) == 1:
                raise InvalidRecordError(f"the {self.part} of row {rows[0]} does not fit: {error}") from None
        half = len(rows) // 2
        return self._encoded(columns, values[:half], rows[:half]) + self._encoded(columns, values[half:], rows[half:])


def _require_types(arrow_type: pa.DataType, path: str) -> None:
    """Refuses the type null at any depth.

    A schema that is made from the type null would refuse the values of later frames.
    """
    if pa.types.is_null(arrow_type):
        raise InvalidSchemaError(f"{path} has only nulls, so its type is not known; cast it to the type that it needs")
    for field in map(arrow_type.field, range(arrow_type.num_fields)):
        _require_types(field.type, f"{path}.{field.name}")
