"""Writes a scan to a Parquet or CSV file, for `klamm consume --output`."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet


def save(reader: pa.RecordBatchReader, path: Path, count_max: int | None = None) -> int:
    """Writes the rows to a file, and returns their number.

    The file appears, or replaces an older one, only when it is complete.
    """
    is_csv = path.suffix.lower() == ".csv"
    writer_class = pyarrow.csv.CSVWriter if is_csv else pyarrow.parquet.ParquetWriter
    schema = _for_csv(pa.RecordBatch.from_pylist([], reader.schema)).schema if is_csv else reader.schema
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.partial")
    count = 0
    try:
        with unfinished.open("xb") as file:
            with writer_class(file, schema) as writer:
                while count != count_max and (batch := next(reader, None)) is not None:
                    if count_max is not None:
                        batch = batch[: count_max - count]
                    writer.write_batch(_for_csv(batch) if is_csv else batch)
                    count += len(batch)
            file.flush()
            os.fsync(file.fileno())
        unfinished.replace(path)
    finally:
        unfinished.unlink(missing_ok=True)
    return count


def _for_csv(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Converts nested values to JSON, and bytes to text."""
    columns = []
    for column in batch.columns:
        is_nested = pa.types.is_nested(column.type)
        if is_nested or pa.types.is_binary(column.type) or pa.types.is_fixed_size_binary(column.type):
            to_text = json.JSONEncoder(ensure_ascii=False, default=_text).encode if is_nested else _text
            values = column.cast(_with_texts(column.type)).to_pylist(maps_as_pydicts="lossy")
            column = pa.array([None if value is None else to_text(value) for value in values], pa.string())
        columns.append(column)
    return pa.record_batch(columns, batch.schema.names)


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


def _text(data: Any) -> str:
    r"""Decodes bytes as UTF-8.

    A backslash, a NUL and each byte that is not UTF-8 become \xNN, so that the bytes can be restored.
    """
    return str(data.replace(b"\\", rb"\x5c").replace(b"\0", rb"\x00"), errors="backslashreplace")
