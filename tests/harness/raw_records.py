"""Records as a scan or a sink fetches them, for tests without brokers."""

import json
from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

import pyarrow as pa
from klamm.tables.raw import from_lists


class Record(NamedTuple):
    """A key or a value that is not bytes or None is written as JSON."""

    value: Any
    key: Any = None
    partition: int = 0
    time_ms: int = 0
    headers: Sequence[tuple[str, bytes]] = ()


def raw_batch(records: Sequence[Record], offsets: Counter[int] | None = None) -> pa.RecordBatch:
    """Returns the records as they are fetched, and advances `offsets`."""
    offsets = Counter() if offsets is None else offsets
    rows = []
    for record in records:
        place = (record.partition, offsets[record.partition], record.time_ms)
        rows.append((*place, _encoded(record.key), record.headers, _encoded(record.value)))
        offsets[record.partition] += 1
    return from_lists(*zip(*rows, strict=True))


def _encoded(content: Any) -> bytes | None:
    if content is None or isinstance(content, bytes):
        return content
    return json.dumps(content, separators=(",", ":")).encode()
