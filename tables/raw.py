"""The columns of undecoded records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import pyarrow as pa

HEADERS: Final = pa.list_(pa.struct({"name": pa.string(), "value": pa.binary()}))
RAW: Final = pa.schema(
    {
        "_partition": pa.int32(),
        "_offset": pa.int64(),
        "_timestamp": pa.timestamp("ms", "UTC"),
        "_key": pa.binary(),
        "_headers": HEADERS,
        "_value": pa.binary(),
    }
)
"""A record without a timestamp has null, and one without headers has an empty list."""


def from_lists(columns: Sequence[Sequence[Any]]) -> pa.RecordBatch:
    """Converts one list of Python values for each column of `RAW`."""
    return pa.record_batch([pa.array(*each) for each in zip(columns, RAW.types, strict=True)], schema=RAW)
