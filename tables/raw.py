"""The columns that all records have, whatever their schema."""

from collections.abc import Sequence
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

HEADERS: Final = pa.list_(pa.struct({"name": pa.string(), "value": pa.binary()}))
OWN: Final = {
    "partition": pa.int32(),
    "offset": pa.int64(),
    "timestamp": pa.timestamp("ms", "UTC"),
    "key": pa.binary(),
    "headers": HEADERS,
    "deleted": pa.bool_(),
    "error": pa.string(),
    "value": pa.binary(),
}
"""The columns that follow the fields of the value, without their prefix. A decoded key has its own type."""
ICEBERG_NAMES: Final = {"_partition": "_topic_partition", "_deleted": "_tombstone"}
"""Iceberg reserves two of those names, so the table of a sink has these instead."""
RAW: Final = pa.schema({f"_{name}": arrow_type for name, arrow_type in OWN.items() if name not in ("deleted", "error")})
"""Undecoded records. A record without a timestamp has null, and one without headers has an empty list."""


def from_lists(*columns: Sequence[Any]) -> pa.RecordBatch:
    """Builds a batch like `from_columns`, but from lists of Python values."""
    kinds = (pa.int32(), pa.int64(), pa.int64(), pa.binary(), HEADERS, pa.binary())
    return from_columns(*map(pa.array, columns, kinds, strict=True))


def from_columns(partitions: pa.Array, offsets: pa.Array, times: pa.Array, *contents: pa.Array) -> pa.RecordBatch:
    """Builds a batch from columns in the order of `RAW`. `times` are Kafka's numbers, in which -1 means none."""
    times = pc.if_else(pc.equal(times, -1), None, times).cast(OWN["timestamp"])
    return pa.record_batch([partitions, offsets, times, *contents], schema=RAW)
