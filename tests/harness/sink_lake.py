"""Commits records to a table in a folder as a sink does, but without brokers."""

from collections import Counter
from pathlib import Path
from typing import Any

from harness.iceberg import read_twice
from harness.raw_records import Record, raw_batch
from klamm.proto.restores import Restore, last_restore_ms, with_restore
from klamm.tables.iceberg.catalog import FolderCatalog
from klamm.tables.iceberg.rows import RowMaker, RowOptions
from klamm.tables.iceberg.table import TableSettings
from klamm.tables.iceberg.tables import SinkTables
from klamm.tables.iceberg.upsert import UpsertTable


class SinkLake:
    """Each commit is made by a new sink, as after a restart."""

    def __init__(self, folder: Path, *, upsert: bool = False, partition_count: int = 1, **options: Any) -> None:
        self.folder = folder
        self.catalog = FolderCatalog(folder)
        self.bad_count = 0
        self.lost_count = 0
        self.restores = ""
        self._upsert = upsert
        self._partition_count = partition_count
        self._registry = options.pop("registry", None)
        self._accepts_differences = options.pop("accept_differences", False)
        defaults = {"schema": None, "columns": None, "raw": False, "unwrap": True, "timezone": None}
        self._options = RowOptions(**defaults | options)

    def open(self) -> SinkTables:
        settings = TableSettings("t", "id", unwrap=self._options.unwrap, raw=self._options.raw, restores=self.restores)
        settings = settings._replace(accepts_differences=self._accepts_differences)
        return SinkTables(self.catalog, "default.t", settings, upsert=self._upsert)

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

    def catch_up(self) -> None:
        """Does what the sink of an upsert does when it has read all partitions to their ends."""
        table = self.open().main
        assert isinstance(table, UpsertTable)
        if table.undecided_starts():
            table.decide_snapshots(table.offsets())

    def restore(self, *ends: int) -> None:
        """Follows a restore of the topic that has these ends."""
        self.restores = with_restore(self.restores, Restore(last_restore_ms(self.restores) + 1, ends))
        self.open().main.follow_restore()

    def table(self, name: str = "t") -> Any:
        return self.catalog.load_table(f"default.{name}")

    def read(self, *columns: str, name: str = "t") -> list[tuple[Any, ...]]:
        """Returns the rows by partition and offset, if DuckDB and polars agree."""
        return read_twice(self.folder / name, *columns)

    def field_names(self) -> list[str]:
        """Returns the names of the columns for the values, without `_extra`."""
        return [column.name for column in self.open().main.value_columns() if column.name != "_extra"]
