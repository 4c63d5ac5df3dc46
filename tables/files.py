"""Writes a scan to a Parquet or CSV file, for `klamm consume --output`."""

import json
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet

from ..operations.record_files import CsvNumber, complete_file, csv_line, escaped_bytes, needs_apostrophe


class Saved(NamedTuple):
    """What was written to a file."""

    row_count: int
    apostrophe_count: int  # the cells of a CSV file that got one


def save(reader: pa.RecordBatchReader, path: Path, count_max: int | None = None) -> Saved:
    """Writes the rows to a file.

    The file appears, or replaces an older one, only when it is complete.
    """
    count = apostrophe_count = 0
    with complete_file(path) as file:
        if path.suffix.lower() == ".csv":
            file.write(csv_line(reader.schema.names))
            apostrophe_count = sum(map(needs_apostrophe, reader.schema.names))
            for batch in _first_rows(reader, count_max):
                columns = list(map(_cells, batch.columns))
                file.writelines(map(csv_line, zip(*columns, strict=True)))
                apostrophe_count += sum(sum(map(needs_apostrophe, cells)) for cells in columns)
                count += len(batch)
        else:
            with pyarrow.parquet.ParquetWriter(file, reader.schema) as writer:
                for batch in _first_rows(reader, count_max):
                    writer.write_batch(batch)
                    count += len(batch)
    return Saved(count, apostrophe_count)


def rows_at(reader: pa.RecordBatchReader, offsets: Mapping[int, Sequence[int]], prefix: str) -> pa.RecordBatchReader:
    """Returns the rows of the records that have these offsets, which are listed by partition, in ascending order."""

    def chosen(batch: pa.RecordBatch) -> pa.RecordBatch:
        partitions, row_offsets = batch[f"{prefix}partition"], batch[f"{prefix}offset"]
        is_chosen = pa.repeat(False, len(batch))
        for partition in offsets.keys() & set(pc.unique(partitions).to_pylist()):
            is_there = pc.equal(partitions, partition)
            # Arrow builds a hash table in each call, so all offsets would take time with the square of their number.
            bounds = pc.min_max(row_offsets.filter(is_there)).as_py()
            wanted = offsets[partition]
            nearby = wanted[bisect_left(wanted, bounds["min"]) : bisect_right(wanted, bounds["max"])]
            is_chosen = pc.or_(is_chosen, pc.and_(is_there, pc.is_in(row_offsets, pa.array(nearby, pa.int64()))))
        return batch.filter(is_chosen)

    return pa.RecordBatchReader.from_batches(reader.schema, filter(len, map(chosen, reader)))


def _first_rows(reader: pa.RecordBatchReader, count_max: int | None) -> Iterator[pa.RecordBatch]:
    remaining = count_max
    while remaining != 0 and (batch := next(reader, None)) is not None:
        if remaining is not None:
            batch = batch[:remaining]
            remaining -= len(batch)
        yield batch


def _cells(column: pa.Array) -> list[str | None]:
    """Returns a column as text, with nested values as JSON."""
    if pa.types.is_integer(column.type) or pa.types.is_floating(column.type) or pa.types.is_decimal(column.type):
        # "-inf" is no number for a spreadsheet, but a formula.
        texts = column.cast(pa.string()).to_pylist()
        return [CsvNumber(text) if text is not None and text[-1].isdecimal() else text for text in texts]
    is_nested = pa.types.is_nested(column.type)
    if not (is_nested or pa.types.is_binary(column.type) or pa.types.is_fixed_size_binary(column.type)):
        return list(column.cast(pa.string()).to_pylist())
    to_text = json.JSONEncoder(ensure_ascii=False, default=escaped_bytes).encode if is_nested else escaped_bytes
    values = column.cast(_with_texts(column.type)).to_pylist(maps_as_pydicts="lossy")
    return [None if value is None else to_text(value) for value in values]


def _with_texts(arrow_type: pa.DataType) -> pa.DataType:
    """Returns the type with strings in place of times and decimals.

    Arrow prints times itself, because Python's types lack nanoseconds.
    """
    if pa.types.is_struct(arrow_type):
        return pa.struct([(field.name, _with_texts(field.type)) for field in arrow_type])
    if pa.types.is_map(arrow_type):
        return pa.map_(arrow_type.key_type, _with_texts(arrow_type.item_type))
    if pa.types.is_list(arrow_type):
        return pa.list_(_with_texts(arrow_type.value_type))
    return pa.string() if pa.types.is_temporal(arrow_type) or pa.types.is_decimal(arrow_type) else arrow_type
