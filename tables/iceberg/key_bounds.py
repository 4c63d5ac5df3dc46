"""Finds the files that may have a key, from the lowest and the highest id that Iceberg's manifests note for each."""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.manifest import DataFile

_ID_COLUMN: Final = "upsert_key"
"""The column with the id of each row's key, without the table's prefix."""
_ID_BYTES_MAX: Final = 1024
"""A file with a longer id gets no bounds. Parquet leaves very long values out of a row group's statistics, and
pyiceberg 0.12.0 would then take the bounds of the other row groups for those of the file."""


def bounds_properties(rows: pa.Table) -> dict[str, str]:
    """Returns the table properties with which to write these rows.

    By default, Iceberg truncates bounds to 16 bytes, and those of an id are mostly the names of the key's fields.
    """
    properties = {}
    for column in rows.schema:
        if column.name.endswith(_ID_COLUMN) and column.type in (pa.binary(), pa.large_binary()):
            longest = pc.max(pc.binary_length(rows[column.name])).as_py() or 0
            mode = "full" if longest <= _ID_BYTES_MAX else "counts"
            properties[f"write.metadata.metrics.column.{column.name}"] = mode
    return properties


def may_have_any(file: DataFile, field_id: int, ids: pa.Array) -> bool:
    """Returns False if it is certain that a file has none of these ids, and no row without an id."""
    lowest = (file.lower_bounds or {}).get(field_id)
    highest = (file.upper_bounds or {}).get(field_id)
    null_count = (file.null_value_counts or {}).get(field_id)
    if lowest is None or highest is None or null_count != 0:
        return True
    return bool(pc.and_(pc.greater_equal(ids, lowest), pc.less_equal(ids, highest)).true_count)
