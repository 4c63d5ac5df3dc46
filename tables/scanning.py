"""`scan`: a fixed range of a topic as Arrow data, for polars, pandas, DuckDB and other readers of Arrow streams."""

from __future__ import annotations

import copy
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, Unpack

import pyarrow as pa
import pyarrow.compute as pc

from ..client.operations.partitions import GapsByPartition
from ..client.operations.reading import offsets_of_range, partitions_of
from ..client.operations.record_range import END, RecordRange, parse_offset_range
from ..proto.errors import OffsetOutOfRangeError
from ..proto.offset_gaps import offset_before, offsets_between
from .connection import Connection, ConnectionArguments
from .decoding import Decoder, OnError
from .interfaces import RecordSource
from .progress import progress_bar
from .raw import RAW
from .source import Ranges, gaps_in, length_of, read_ranges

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
        find_gaps = partial(gaps_in, source, topic)
        starts, ends = offsets_of_range(source, names, wanted._replace(end=wanted.end or END), find_gaps)
        ends = ends or starts
        chosen = [partition for partition in names if partitions is None or partition.partition in partitions]
        ranges = {partition: (starts[partition], max(starts[partition], ends[partition])) for partition in chosen}
        gaps = find_gaps(ranges)

    registry = None if raw else link.registry()
    sample = None if raw else _sample(link, ranges, gaps, sample_size)
    decoder = Decoder(
        topic, registry, schema=schema, prefix=prefix, on_error=on_error, timezone=timezone, sample=sample
    )
    return Scan(topic, ranges, link, decoder, topic_id, ranges if latest else None, progress, gaps)


def _sample(link: Connection, ranges: Ranges, gaps: GapsByPartition, size: int) -> pa.RecordBatch | None:
    """Reads both ends of each range. Not every offset has a value, so it reads more until it finds one."""
    end_count = 2 * sum(start < end for start, end in ranges.values())
    length = max(1, size // max(1, end_count))
    with link.source(max_partition_fetch_bytes=1 << 16, max_poll_records=1000) as source:
        while True:
            heads: Ranges = {}
            tails: Ranges = {}
            for partition, (start, end) in ranges.items():
                head_end = min(start + length, end)
                heads[partition] = (start, head_end)
                tails[partition] = (max(head_end, offset_before(end, length, gaps.get(partition, ()))), end)
            table = pa.Table.from_batches([*_read_limited(source, heads), *_read_limited(source, tails)], RAW)
            has_value = table["_value"].null_count < len(table)
            has_read_all = length_of(heads, gaps) + length_of(tails, gaps) == length_of(ranges, gaps)
            if has_value or has_read_all:
                return pa.concat_batches(table.to_batches()) if len(table) else None
            length *= 8


def _read_limited(source: RecordSource, ranges: Ranges) -> Iterator[pa.RecordBatch]:
    """Reads ranges up to a limit in bytes, because a thousand large records need not fit into memory."""
    size_bytes = 0
    for raw in read_ranges(source, ranges):
        yield raw
        size_bytes += raw.nbytes
        if size_bytes > _SAMPLE_BYTES_MAX:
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
    _gaps: GapsByPartition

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
        total = length_of(self.ranges, self._gaps)
        reached = 0  # the number of offsets up to the end of the current partition
        for name, (start, end) in self.ranges.items():
            gaps = self._gaps.get(name, ())
            reached += offsets_between(start, end, gaps)
            counts_after = [max(0, reached - total * number // n) for number in range(1, n + 1)]
            cuts = [start, *(max(start, offset_before(end, count, gaps)) for count in counts_after)]
            for part, first, last in zip(parts, cuts, cuts[1:], strict=False):
                if first < last:
                    part[name] = first, last
        return [replace(self, ranges=part, _shows_progress=False) for part in parts]

    def __repr__(self) -> str:
        what = f"{'the latest of ' if self._latest_in else ''}up to {length_of(self.ranges, self._gaps):,} records"
        columns = "".join(f"\n  {field.name}: {field.type}" for field in self.schema)
        return f"Scan of {self.topic}: {what} in {len(self.ranges)} partition(s){columns}"

    def _batches(self) -> Iterator[pa.RecordBatch]:
        decoder = copy.deepcopy(self._decoder)  # DuckDB reads in several threads at once
        ahead: Ranges = {}  # with `latest`, the records that can replace those of this scan
        if self._latest_in:
            for partition, (start, _) in self.ranges.items():
                _, end = self._latest_in[partition]
                ahead[partition] = (start, end)

        total = length_of(self.ranges, self._gaps) + length_of(ahead, self._gaps)
        with self._connection.source() as source, progress_bar(self.topic, total, self._shows_progress) as show:

            def advance(passed: Ranges) -> None:
                show(length_of(passed, self._gaps))

            last_offsets = _last_offsets(read_ranges(source, ahead, advance)) if self._latest_in else None
            for raw in read_ranges(source, self.ranges, advance):
                if last_offsets is not None:
                    raw = _latest(raw, last_offsets)
                if len(raw):
                    yield decoder.decode(raw)
            if source.topic_id(self.topic) != self._topic_id:
                raise OffsetOutOfRangeError(
                    f"topic {self.topic!r} was deleted and created again since the scan was made"
                )


def _last_offsets(batches: Iterator[pa.RecordBatch]) -> dict[int, pa.Array]:
    """Returns the offsets of the last records of all keys, by partition. It holds the keys, but no values."""
    columns = pa.schema({"_partition": pa.int32(), "_key": pa.large_binary(), "_offset": pa.int64()})

    def reduced(table: pa.Table) -> pa.Table:
        last = table.group_by(["_partition", "_key"], use_threads=False).aggregate([("_offset", "max")])
        return last.rename_columns(columns.names)

    table = columns.empty_table()
    rows_max = 0
    for raw in batches:
        table = pa.concat_tables([table, pa.table(raw.select(columns.names).cast(columns))])
        if len(table) > rows_max:
            table = reduced(table)
            rows_max = 2 * len(table)
    lists = reduced(table).group_by("_partition").aggregate([("_offset", "list")])
    return {number.as_py(): offsets.values for number, offsets in zip(*lists.columns, strict=True)}


def _latest(raw: pa.RecordBatch, last_offsets: dict[int, pa.Array]) -> pa.RecordBatch:
    """Drops replaced records and tombstones. A record without a key replaces no other."""
    is_kept = raw["_key"].is_null()
    for partition in pc.unique(raw["_partition"]).to_pylist():
        in_partition = pc.equal(raw["_partition"], partition)
        low, high = pc.min_max(raw["_offset"].filter(in_partition)).values()
        offsets = last_offsets.get(partition, pa.arange(0, 0))
        offsets_in_batch = offsets.filter(pc.and_(pc.greater_equal(offsets, low), pc.less_equal(offsets, high)))
        is_last = pc.and_(in_partition, pc.is_in(raw["_offset"], offsets_in_batch))
        is_kept = pc.or_(is_kept, is_last)
    return raw.filter(pc.and_(is_kept, raw["_value"].is_valid()))
