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
    """Returns the number of rows. The file appears, or replaces an older one, only when it is complete."""
    is_csv, count = path.suffix.lower() == ".csv", 0
    schema = _for_csv(pa.RecordBatch.from_pylist([], reader.schema)).schema if is_csv else reader.schema
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.partial")
    try:
        with unfinished.open("xb") as file:
            with (pyarrow.csv.CSVWriter if is_csv else pyarrow.parquet.ParquetWriter)(file, schema) as writer:
                while count != count_max and (batch := next(reader, None)) is not None:
                    batch = batch[: None if count_max is None else count_max - count]
                    writer.write_batch(_for_csv(batch) if is_csv else batch)
                    count += len(batch)
            file.flush()
            os.fsync(file.fileno())
        unfinished.replace(path)
    finally:
        unfinished.unlink(missing_ok=True)
    return count


def _for_csv(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Nested values become JSON, and bytes become text."""
    columns = []
    for column in batch.columns:
        of = column.type
        if pa.types.is_nested(of) or pa.types.is_binary(of) or pa.types.is_fixed_size_binary(of):
            to_text = json.JSONEncoder(ensure_ascii=False, default=_text).encode if pa.types.is_nested(of) else _text
            values = column.cast(_with_texts(of)).to_pylist(maps_as_pydicts="lossy")
            column = pa.array([None if each is None else to_text(each) for each in values], pa.string())
        columns.append(column)
    return pa.record_batch(columns, batch.schema.names)


def _with_texts(of: pa.DataType) -> pa.DataType:
    """Arrow prints times itself, because Python's types lack nanoseconds."""
    if pa.types.is_struct(of):
        return pa.struct([(each.name, _with_texts(each.type)) for each in of])
    if pa.types.is_map(of):
        return pa.map_(of.key_type, _with_texts(of.item_type))
    if pa.types.is_list(of):
        return pa.list_(_with_texts(of.value_type))
    return pa.string() if pa.types.is_temporal(of) or pa.types.is_decimal(of) else of


def _text(data: Any) -> str:
    r"""A backslash, a NUL and each byte that is not UTF-8 become \xNN, so that the bytes can be restored."""
    return str(data.replace(b"\\", rb"\x5c").replace(b"\0", rb"\x00"), errors="backslashreplace")
