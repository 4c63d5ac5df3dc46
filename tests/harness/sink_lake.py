"""Commits records to a table in a folder as a sink does, but without brokers."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
from harness.iceberg import read_twice
from klamm.tables.iceberg.catalog import FolderCatalog
from klamm.tables.iceberg.rows import RowMaker, RowOptions
from klamm.tables.iceberg.tables import SinkTables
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


class SinkLake:
    """Each commit is made by a new sink, as after a restart."""

    def __init__(self, folder: Path, *, upsert: bool = False, partition_count: int = 1, **options: Any) -> None:
        self.folder = folder
        self.catalog = FolderCatalog(folder)
        self.bad_count = 0
        self.lost_count = 0
        self._upsert = upsert
        self._partition_count = partition_count
        self._registry = options.pop("registry", None)
        defaults = {"schema": None, "columns": None, "raw": False, "unwrap": True, "timezone": None}
        self._options = RowOptions(**defaults | options)

    def open(self) -> SinkTables:
        options = self._options
        return SinkTables(
            self.catalog, "default.t", "t", "id", upsert=self._upsert, unwrap=options.unwrap, raw=options.raw
        )

    def commit(self, *records: Record | dict[str, Any] | bytes | None, tables: SinkTables | None = None) -> None:
        """Commits records. Anything else than a `Record` is the value of one."""
        tables = tables or self.open()
        begun = tables.main.offsets()
        reached = Counter(begun)
        raw = raw_batch([record if isinstance(record, Record) else Record(record) for record in records], reached)
        moved = {partition: offset for partition, offset in reached.items() if offset != begun.get(partition)}

        maker = RowMaker("t", self._registry, self._options)
        maker.check_registry(tables.main)
        rows = maker.rows_of(raw, maker.reader_for(raw, tables.main), tables.main)
        assert tables.commit(rows, begun, moved, partition_count=self._partition_count)
        self.bad_count += rows.bad_count
        self.lost_count += tables.take_lost_values()

    def table(self, name: str = "t") -> Any:
        return self.catalog.load_table(f"default.{name}")

    def read(self, *columns: str, name: str = "t") -> list[tuple[Any, ...]]:
        """Returns the rows by partition and offset, if DuckDB and polars agree."""
        return read_twice(self.folder / name, *columns)

    def field_names(self) -> list[str]:
        """Returns the names of the columns for the values."""
        return [column.name for column in self.open().main.value_columns()]
