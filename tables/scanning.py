"""`scan`: a fixed range of a topic as Arrow data, for polars, pandas, DuckDB and other readers of Arrow streams."""

import copy
import logging
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, Unpack, override

import pyarrow as pa
import pyarrow.compute as pc

from ..client.reading import offsets_of_range, partitions_of
from ..client.record_range import END, START, RecordRange, parse_offset_range
from ..proto.errors import OffsetOutOfRangeError
from ..proto.restores import Restore, common_end
from .changes.latest import Latest, Records
from .changes.reader import ChangeReader, are_envelopes, has_text_rows
from .column_warnings import ColumnWarnings
from .connection import Connection, ConnectionArguments
from .contents import JSON_OBJECT
from .decoding import NO_REGISTRY, Decoder, OnError, seem_to_name_schemas
from .formats.json_types import EXTRA
from .interfaces import RecordSource
from .pandas_types import with_nullable_integers
from .progress import progress_bar
from .raw import RAW
from .rounding import has_floats, refuse_rounding
from .selection import checked_names, columns_named
from .source import Ranges, length_of, read_ranges, within
from .sources import source_of

_SAMPLE_BYTES_MAX: Final = 64 << 20  # at each end
_SMALL_RANGE_SAMPLES: Final = 10
"""A range of JSON that is at most this many times as long as its sample is read completely."""


def scan(
    topic: str,
    *,
    offset: str | RecordRange = ":end",
    partitions: Collection[int] | None = None,
    columns: Sequence[str] | None = None,
    latest: bool = False,
    unwrap: bool = True,
    accept_differences: bool = False,
    schema: Any = None,
    raw: bool = False,
    on_error: OnError = "raise",
    round_fractions: bool = False,
    prefix: str = "_",
    timezone: str | None = None,
    sample_size: int = 1000,
    progress: bool = True,
    **connection: Unpack[ConnectionArguments],
) -> Scan:
    """Fixes a range of committed records and their columns, as in `polars.DataFrame(scan("orders"))`.

    Example:

        import polars
        from klamm.tables import scan

        orders = polars.DataFrame(scan("orders"))
        print(orders.group_by("item").len())

    :param topic: the name of the topic
    :param offset: as for `klamm consume --offset`, such as "-100" or "@-1h". It ends at the records that exist now.
        A range of time has each record whose timestamp lies in it
    :param partitions: their numbers; None for all
    :param columns: only these columns, such as ["price", "_offset"]. Other fields of JSON are then not decoded
    :param latest: only the last record of each key, and none for a key that was deleted
    :param unwrap: with `latest`, the events of Debezium give the database's rows; False keeps their envelopes
    :param accept_differences: with `latest`, only warn if rows differ from the database, as after a column was renamed
    :param schema: for values without a schema id: an Arrow schema (of JSON), an Avro schema, or a Protobuf class.
        The decimals and timestamps of an Arrow schema also apply to the records of a JSON Schema
    :param raw: keep keys and values as bytes
    :param on_error: "keep" makes a bad record a row with `_error` and `_value`, instead of an `InvalidRecordError`
    :param round_fractions: a fraction in JSON that no float holds becomes the nearest one, instead of an error
    :param prefix: begins the names of the columns that are not fields of the value, such as `_offset`
    :param timezone: such as "UTC", for JSON times that should have a zone and lack it
    :param sample_size: about this many records from both ends show the fields of plain JSON, and the schemas in use.
        If a range of JSON has at most ten times as many, all of them do
    :param progress: show a bar while it is read in a terminal or a notebook
    :param connection: keyword arguments, such as `bootstrap_servers` and `registry_url`. `ConnectionArguments`
        describes each one.
    :raises RegistryError: the registry does not answer
    :raises ValueError: an argument is not valid
    :raises OffsetOutOfRangeError: the range starts at an offset that was deleted
    :raises KafkaError: the brokers do not answer, or the topic or a partition does not exist
    """
    wanted = offset if isinstance(offset, RecordRange) else parse_offset_range(str(offset), time.time_ns() // 10**6)
    if raw and schema is not None:
        raise ValueError("raw and schema cannot be used together")
    if on_error not in ("raise", "keep"):
        raise ValueError(f'on_error must be "raise" or "keep", not {on_error!r}')
    names_of_columns = None if columns is None else checked_names(columns)
    link = Connection(**connection)
    with link.source() as source:
        names = partitions_of(source, [topic], partitions or ())
        topic_id = source.topic_id(topic)
        restores = source.topic_restores(topic)
        starts, ends = offsets_of_range(source, names, wanted._replace(end=wanted.end or END))
        topic_ends = source.end_offsets(partitions_of(source, [topic], ())) if latest else {}
        ends = ends or starts
        chosen = [partition for partition in names if partitions is None or partition.partition in partitions]
        ranges = {partition: (starts[partition], max(starts[partition], ends[partition])) for partition in chosen}
        if wanted.end is not None and wanted.end.is_time:
            ranges = _with_late_records(source, topic, ranges, wanted.times, progress)

    registry = None if raw else link.registry()
    sample = pa.RecordBatch.from_pylist([], RAW) if raw else _sample(link, ranges, wanted.times, sample_size)
    if registry is None and schema is None and seem_to_name_schemas(sample):
        logging.getLogger(__name__).warning(NO_REGISTRY, topic)
    decoder = Decoder(topic, registry, schema=schema, prefix=prefix, timezone=timezone, sample=sample)
    has_envelopes = latest and are_envelopes(decoder, sample)
    reader = ChangeReader(decoder, has_envelopes=has_envelopes, unwrap=unwrap and not has_text_rows(decoder))
    log_starts = {name.partition: starts[name] for name in chosen if wanted.start == START}
    log_ends = {name.partition: end for name, end in topic_ends.items()}
    rows = _Rows(
        reader,
        on_error,
        names_of_columns,
        log_starts,
        log_ends,
        round_fractions=round_fractions,
        accept_differences=accept_differences,
    )
    return Scan(topic, ranges, wanted.times, link, rows, topic_id, restores, ranges if latest else None, progress)


def _with_late_records(source: RecordSource, topic: str, ranges: Ranges, times: range | None, progress: bool) -> Ranges:
    """Extends ranges that end at the first later record to the last record of these times.

    Timestamps need not rise, so this reads the rest of each partition. The sample and the parts of a split then come
    from where the records are, and reading the scan again does not repeat the search.
    """
    rest = {name: (ranges[name][1], end) for name, end in source.end_offsets(ranges).items()}
    ends = {name.partition: end for name, (_, end) in ranges.items()}
    with progress_bar(topic, length_of(rest), progress) as advance:
        for raw in within(times, read_ranges(source, rest, advance)):
            last_offsets = pa.table(raw).group_by("_partition").aggregate([("_offset", "max")])
            ends |= {last["_partition"]: last["_offset_max"] + 1 for last in last_offsets.to_pylist()}
    return {name: (start, ends[name.partition]) for name, (start, _) in ranges.items()}


def _sample(link: Connection, ranges: Ranges, times: range | None, size: int) -> pa.RecordBatch:
    """Reads both ends of each range, and the rest too if that is a small amount of JSON.

    Not every offset has a value, so it reads more until it finds one.
    """
    end_count = 2 * sum(start < end for start, end in ranges.values())
    length = max(1, size // max(1, end_count))
    with link.source(max_partition_fetch_bytes=1 << 16, max_poll_records=1000) as source:
        while True:
            heads: Ranges = {}
            tails: Ranges = {}
            for partition, (start, end) in ranges.items():
                head_end = min(start + length, end)
                heads[partition] = (start, head_end)
                tails[partition] = (max(head_end, end - length), end)
            first = list(_read_limited(source, heads, times))
            last = list(_read_limited(source, tails, times))
            table = pa.Table.from_batches([*first, *last], RAW)
            has_value = table["_value"].null_count < len(table)
            has_read_all = length_of(heads) + length_of(tails) == length_of(ranges)
            if has_value or has_read_all:
                break
            length *= 8
        if not has_read_all and _is_small_json(table, length_of(ranges), size):
            first += _read_limited(source, {name: (heads[name][1], tails[name][0]) for name in ranges}, times)
    return pa.concat_batches([pa.RecordBatch.from_pylist([], RAW), *first, *last])


def _is_small_json(ends: pa.Table, range_length: int, sample_size: int) -> bool:
    estimated_bytes = ends.nbytes * range_length // len(ends)
    is_small = range_length <= _SMALL_RANGE_SAMPLES * sample_size and estimated_bytes <= _SAMPLE_BYTES_MAX
    return bool(is_small and pc.any(pc.match_substring_regex(ends["_value"], JSON_OBJECT)).as_py())


def _read_limited(source: RecordSource, ranges: Ranges, times: range | None) -> Iterator[pa.RecordBatch]:
    """Reads ranges up to a limit in bytes, because a thousand large records need not fit into memory."""
    size_bytes = 0
    for raw in within(times, read_ranges(source, ranges)):
        yield raw
        size_bytes += raw.nbytes
        if size_bytes > _SAMPLE_BYTES_MAX:
            return


@dataclass(frozen=True, eq=False, repr=False)
class Scan:
    """The result of `scan`. It holds no records and no connection, so it can be read many times, and pickled.

    Reading raises `InvalidRecordError` for a bad record, and for a fraction in JSON that a float would change. With
    `latest`, it also does if rows would differ from the database of Debezium's events.

    It raises `OffsetOutOfRangeError` if records were deleted since, or lost in a restore. With `latest`, it also does
    if retention has deleted the start of a database's snapshot.

    Example:

        from klamm.tables import scan

        orders = scan("orders")
        print(orders.schema.names)
        for batch in orders.reader():  # for a topic that does not fit in memory
            print(batch.num_rows)
    """

    topic: str
    ranges: Ranges
    """For each partition, the first offset and the one after the last."""
    _times: range | None
    """For a range of time, the timestamps of the records that are kept."""
    _connection: Connection
    _rows: _Rows
    _topic_id: str
    _restores: tuple[Restore, ...]
    _latest_in: Ranges | None
    """With `latest`, the ranges before any split: a record of one part may be replaced by one of any other part."""
    _shows_progress: bool

    @property
    def schema(self) -> pa.Schema:
        """The columns."""
        return self._rows.schema

    def reader(self) -> pa.RecordBatchReader:
        """Returns a new stream of batches, with the rows of each partition in order."""
        return pa.RecordBatchReader.from_batches(self.schema, self._batches())

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self.reader().__arrow_c_stream__(requested_schema)

    def split(self, n: int) -> list[Scan]:
        """Returns `n` scans with this schema and equally many offsets. Together they have each row once.

        :param n: the number of parts, for example one for each process that reads them
        :raises ValueError: `n` is less than 1
        """
        if n < 1:
            raise ValueError("n must be at least 1")
        parts: list[Ranges] = [{} for _ in range(n)]
        total = length_of(self.ranges)
        before = 0  # the number of offsets in the earlier partitions
        for name, (start, end) in self.ranges.items():
            bounds = [min(end, start + max(0, total * number // n - before)) for number in range(n + 1)]
            for part, first, last in zip(parts, bounds, bounds[1:], strict=False):
                if first < last:
                    part[name] = first, last
            before += end - start
        return [replace(self, ranges=part, _shows_progress=False) for part in parts]

    @override
    def __repr__(self) -> str:
        what = f"{'the latest of ' if self._latest_in else ''}up to {length_of(self.ranges):,} records"
        columns = "".join(f"\n  {field.name}: {field.type}" for field in self.schema)
        return f"Scan of {self.topic}: {what} in {len(self.ranges)} partition(s){columns}"

    def _batches(self) -> Iterator[pa.RecordBatch]:
        rows = copy.deepcopy(self._rows)  # DuckDB reads in several threads at once
        all_ranges = self._latest_in or {}
        total = length_of(self.ranges) + length_of(all_ranges)
        with self._connection.source() as source, progress_bar(self.topic, total, self._shows_progress) as advance:

            def read(ranges: Ranges) -> Iterator[pa.RecordBatch]:
                for raw in within(self._times, read_ranges(source, ranges, advance)):
                    yield from rows.slices(raw)

            self._check_restores(source)  # or it could wait for offsets that no longer exist
            yield from rows.of(read(self.ranges), partial(read, all_ranges) if self._latest_in else None)
            self._check_restores(source)
            if source.topic_id(self.topic) != self._topic_id:
                raise OffsetOutOfRangeError(
                    f"topic {self.topic!r} was deleted and created again since the scan was made"
                )

    def _check_restores(self, source: RecordSource) -> None:
        """Raises `OffsetOutOfRangeError` if a restore has lost records of this scan."""
        restores = source.topic_restores(self.topic)
        for name, (start, end) in (self._latest_in or self.ranges).items():
            lost_from = common_end(self._restores, restores, name.partition)
            if lost_from is not None and max(start, lost_from) < end:
                raise OffsetOutOfRangeError(
                    f"a restore has lost the records of {name} from offset {lost_from} on; make a new scan"
                )


class _Rows:
    """Turns records into the rows of a scan, with the options that `scan` describes.

    :param log_starts: the first offsets of the partitions, if the scan begins with their oldest records
    :param ends: with `latest`, the end offsets of all partitions of the topic
    :raises ValueError: one of `columns` does not exist
    """

    def __init__(
        self,
        reader: ChangeReader,
        on_error: OnError,
        columns: list[str] | None,
        log_starts: dict[int, int],
        ends: dict[int, int],
        *,
        round_fractions: bool,
        accept_differences: bool,
    ) -> None:
        self._reader = reader
        self._log_starts = log_starts
        self._ends = ends
        self._accepts_differences = accept_differences
        self._on_error: OnError = on_error
        schema = reader.schema if columns is None else self._schema_with(columns)
        self._place_names = [f"{reader.decoder.prefix}{name}" for name in ("partition", "offset")]
        self.schema = with_nullable_integers(schema, self._place_names)
        self._refuses_rounding = not round_fractions and has_floats(schema)
        chosen_names = set(self.schema.names)
        fields = [field for field in reader.fields if field.name in chosen_names]
        if columns is not None and EXTRA.name not in columns:
            reader.select([source_of(field) for field in fields])
        self._warnings = ColumnWarnings(reader.decoder.topic)
        self._warnings.check_types(fields)
        if reader.decoder.value.has_values_without_fields:
            self._warnings.warn_of_values_without_fields()

    def _schema_with(self, names: list[str]) -> pa.Schema:
        prefix = self._reader.decoder.prefix
        if self._on_error == "keep":  # otherwise a bad record would look like a row of nulls
            names = [*names, f"{prefix}error", f"{prefix}value"]
        chosen: dict[str, pa.Field] = {}
        own_columns = list(self._reader.schema)[len(self._reader.fields) :]
        for name in names:
            if not (columns := columns_named(name, own_columns) or columns_named(name, self._reader.fields)):
                known_names = ", ".join(self._reader.schema.names)
                raise ValueError(f"columns: the sample of the topic has no values for {name!r}; it has {known_names}")
            chosen |= {column.name: column for column in columns}
        return pa.schema(chosen.values())

    def slices(self, raw: pa.RecordBatch) -> Iterator[pa.RecordBatch]:
        """Yields the records in batches whose rows fit into memory."""
        while len(raw):
            count = self._reader.decoder.count_within_limit(raw)
            yield raw[:count]
            raw = raw[count:]

    def of(self, batches: Iterator[pa.RecordBatch], read_all: Records | None) -> Iterator[pa.RecordBatch]:
        """Yields the rows of records. With `read_all`, only of those that are the last of their key there."""
        latest = None
        if read_all is not None:
            latest = Latest(
                self._reader, read_all, self._ends, self._log_starts, accept_differences=self._accepts_differences
            )
        for raw in batches:
            if latest is None:
                decoded = self._reader.decoder.decode(raw, self._on_error)
                self._warnings.warn_of_lost_times(self._reader.by_column(decoded.lost_times))
                rows = pa.table(decoded.rows)
            else:
                rows = latest.rows_in(raw, self._on_error)
            places = rows.select(self._place_names)
            rows = rows.select(self.schema.names).replace_schema_metadata(self.schema.metadata)
            if self._refuses_rounding and self._reader.decoder.value.has_json:
                refuse_rounding(raw, rows, places)
            self._warnings.check_extra(rows, is_limited=self._reader.decoder.value.is_limited)
            yield from filter(len, rows.to_batches())
