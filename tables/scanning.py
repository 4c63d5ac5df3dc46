"""`scan`: a fixed range of a topic as Arrow data, for polars, pandas, DuckDB and other readers of Arrow streams."""

from __future__ import annotations

import copy
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from typing import Any, Final, Unpack

import pyarrow as pa
import pyarrow.compute as pc

from ..client.operations.reading import offsets_of_range, partitions_of
from ..client.operations.record_range import END, RecordRange, parse_offset_range
from ..proto.errors import OffsetOutOfRangeError
from .connection import Connection, ConnectionArguments
from .decoding import Decoder, OnError
from .progress import progress_bar
from .raw import RAW
from .source import Ranges, Source, read_ranges

_SAMPLE_BYTES_MAX: Final = 64 << 20  # at each end


def scan(
    topic: str,
    *,
    offset: str | RecordRange = ":end",
    partitions: Collection[int] | None = None,
    latest: bool = False,
    schema: Any = None,
    raw: bool = False,
    on_error: OnError = "raise",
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

    :param offset: as for `klamm consume --offset`, such as "-100" or "@-1h". It ends at the records that exist now
    :param partitions: their numbers; None for all
    :param latest: only the last record of each key in each partition, and none for a key that was deleted
    :param schema: for values without a schema id: an Arrow schema (of JSON), an Avro schema, or a Protobuf class
    :param raw: keep keys and values as bytes
    :param on_error: "keep" makes a bad record a row with `_error` and `_value`, instead of an `InvalidRecordError`
    :param prefix: begins the names of the columns that are not fields of the value, such as `_offset`
    :param timezone: such as "UTC", for JSON times that should have a zone and lack it; otherwise their records are bad
    :param sample_size: about this many records from both ends show the fields of plain JSON, and the schemas in use
    :param progress: show a bar while it is read in a terminal or a notebook
    :raises KafkaError: the brokers do not answer, or the topic or a partition does not exist
    :raises RegistryError: the registry does not answer
    :raises ValueError: an argument is not valid, or a field has the name of a column such as `_offset`
    """
    wanted = offset if isinstance(offset, RecordRange) else parse_offset_range(str(offset), time.time_ns() // 10**6)
    if raw and schema is not None:
        raise ValueError("raw and schema cannot be used together")
    link = Connection(**connection)
    with link.source() as source:
        names = partitions_of(source, [topic], partitions or ())
        topic_id = source.topic_id(topic)
        starts, ends = offsets_of_range(source, names, wanted._replace(end=wanted.end or END))
    chosen = [name for name in names if partitions is None or name.partition in partitions]
    ranges = {name: (starts[name], max(starts[name], (ends or starts)[name])) for name in chosen}
    registry, sample = (None, None) if raw else (link.registry(), _sample(link, ranges, sample_size))
    decoder = Decoder(
        topic, registry, schema=schema, prefix=prefix, on_error=on_error, timezone=timezone, sample=sample
    )
    return Scan(topic, ranges, link, decoder, topic_id, ranges if latest else None, progress)


def _sample(link: Connection, ranges: Ranges, size: int) -> pa.RecordBatch | None:
    """Reads both ends of each range. Not every offset has a value, so it reads more until it finds one."""
    length = max(1, size // (2 * sum(start < end for start, end in ranges.values()) or 1))
    with link.source(max_partition_fetch_bytes=1 << 16, max_poll_records=1000) as source:
        while True:
            heads = {name: (start, min(start + length, end)) for name, (start, end) in ranges.items()}
            tails = {name: (max(heads[name][1], end - length), end) for name, (_, end) in ranges.items()}
            table = pa.Table.from_batches([*_some(source, heads), *_some(source, tails)], RAW)
            if table["_value"].null_count < len(table) or all(heads[name][1] == tails[name][0] for name in ranges):
                return pa.concat_batches(table.to_batches()) if len(table) else None
            length *= 8


def _some(source: Source, ranges: Ranges) -> Iterator[pa.RecordBatch]:
    """Stops early, because a thousand large records need not fit into memory."""
    size_bytes = 0
    for raw in read_ranges(source, ranges):
        yield raw
        if (size_bytes := size_bytes + raw.nbytes) > _SAMPLE_BYTES_MAX:
            return


@dataclass(frozen=True, eq=False, repr=False)
class Scan:
    """The result of `scan`. It holds no records and no connection, so it can be read many times, and pickled.

    Reading raises `InvalidRecordError` for a bad record, and `OffsetOutOfRangeError` if records were deleted since.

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
    _connection: Connection
    _decoder: Decoder
    _topic_id: str
    _latest_in: Ranges | None
    """With `latest`, the ranges before any split: a record of one part may be replaced by one of a later part."""
    _shows_progress: bool

    @property
    def schema(self) -> pa.Schema:
        """The columns."""
        return self._decoder.schema

    def reader(self) -> pa.RecordBatchReader:
        """Returns a new stream of batches, with the rows of each partition in order."""
        return pa.RecordBatchReader.from_batches(self.schema, self._batches())

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self.reader().__arrow_c_stream__(requested_schema)

    def split(self, n: int) -> list[Scan]:
        """Returns `n` scans with this schema and equally many offsets. Together they have each row once."""
        if n < 1:
            raise ValueError("n must be at least 1")
        parts: list[Ranges] = [{} for _ in range(n)]
        total, before = _length(self.ranges), 0
        for name, (start, end) in self.ranges.items():
            cuts = [min(end, start + max(0, total * number // n - before)) for number in range(n + 1)]
            for part, first, last in zip(parts, cuts, cuts[1:], strict=False):
                if first < last:
                    part[name] = first, last
            before += end - start
        return [replace(self, ranges=part, _shows_progress=False) for part in parts]

    def __repr__(self) -> str:
        what = f"{'the latest of ' if self._latest_in else ''}up to {_length(self.ranges):,} records"
        columns = "".join(f"\n  {field.name}: {field.type}" for field in self.schema)
        return f"Scan of {self.topic}: {what} in {len(self.ranges)} partition(s){columns}"

    def _batches(self) -> Iterator[pa.RecordBatch]:
        decoder, whole = copy.deepcopy(self._decoder), self._latest_in  # DuckDB reads in several threads at once
        ahead = {name: (start, whole[name][1]) for name, (start, _) in self.ranges.items()} if whole else {}
        total = _length(self.ranges) + _length(ahead)
        with self._connection.source() as source, progress_bar(self.topic, total, self._shows_progress) as advance:
            winners = _last_offsets(read_ranges(source, ahead, advance)) if whole else None
            for raw in read_ranges(source, self.ranges, advance):
                if len(raw := raw if winners is None else _latest(raw, winners)):
                    yield decoder.decode(raw)
            if source.topic_id(self.topic) != self._topic_id:
                raise OffsetOutOfRangeError(
                    f"topic {self.topic!r} was deleted and created again since the scan was made"
                )


def _length(ranges: Ranges) -> int:
    return sum(end - start for start, end in ranges.values())


def _last_offsets(batches: Iterator[pa.RecordBatch]) -> dict[int, pa.Array]:
    """Returns the offsets of the last records of all keys, by partition. It holds the keys, but no values."""
    columns = pa.schema({"_partition": pa.int32(), "_key": pa.large_binary(), "_offset": pa.int64()})

    def reduced(table: pa.Table) -> pa.Table:
        last = table.group_by(["_partition", "_key"], use_threads=False).aggregate([("_offset", "max")])
        return last.rename_columns(columns.names)

    table, rows_max = columns.empty_table(), 0
    for raw in batches:
        table = pa.concat_tables([table, pa.table(raw.select(columns.names).cast(columns))])
        if len(table) > rows_max:
            table = reduced(table)
            rows_max = 2 * len(table)
    lists = reduced(table).group_by("_partition").aggregate([("_offset", "list")])
    return {number.as_py(): offsets.values for number, offsets in zip(*lists.columns, strict=True)}


def _latest(raw: pa.RecordBatch, winners: dict[int, pa.Array]) -> pa.RecordBatch:
    """Drops replaced records and tombstones. A record without a key replaces no other."""
    is_kept = raw["_key"].is_null()
    for number in pc.unique(raw["_partition"]).to_pylist():
        is_here, last = pc.equal(raw["_partition"], number), winners.get(number, pa.arange(0, 0))
        low, high = pc.min_max(raw["_offset"].filter(is_here)).values()
        near = last.filter(pc.and_(pc.greater_equal(last, low), pc.less_equal(last, high)))
        is_kept = pc.or_(is_kept, pc.and_(is_here, pc.is_in(raw["_offset"], near)))
    return raw.filter(pc.and_(is_kept, raw["_value"].is_valid()))
