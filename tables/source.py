"""Where the undecoded records of a topic come from: Klamm's SDK, or confluent-kafka for any other broker."""

from __future__ import annotations

from typing import Final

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
"""The columns of undecoded records."""
