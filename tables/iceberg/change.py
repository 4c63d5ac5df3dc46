"""One attempt to change an Iceberg table.

pyiceberg's own `commit_transaction` is not used. It repeats a refused append on top of whatever was committed since,
which doubles the rows of a writer that is out of date. With its retries switched off, it deletes the files of a
refused request, although an earlier copy of that request may have succeeded.
"""

import random
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet
from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.table import DataScan, FileScanTask, Table
from pyiceberg.table.snapshots import Operation
from pyiceberg.table.update import (
    AddPartitionSpecUpdate,
    AssertDefaultSpecId,
    AssertTableUUID,
    update_table_metadata,
)
from pyiceberg.table.update.schema import UpdateSchema

from ..sources import is_note, note_of, source_of
from .catalog import file_id
from .columns import arrow_columns, conformed, fitted, split_columns
from .key_bounds import bounds_properties, may_have_any
from .library_names import (
    OpenTransaction,
    SnapshotProducer,
    delete_old_metadata,
    read_position_deletes,
    write_data_files,
)

DAY_PARTITION: Final = "timestamp_day"
"""How the name of the partition field ends, if a sink has created the table."""
_DAYS_MAX: Final = 100
"""Rows of more days go into one file outside of the partitions. Otherwise each record could cost a file."""
_ATTEMPTS: Final = 10
_POSITION_DELETES: Final = pa.schema(
    [
        pa.field("file_path", pa.string(), nullable=False, metadata={"PARQUET:field_id": "2147483546"}),
        pa.field("pos", pa.int64(), nullable=False, metadata={"PARQUET:field_id": "2147483545"}),
    ]
)
"""From "Position Delete Files" in Iceberg's specification."""


def commit(table: Table, prepare: Callable[[Change], bool]) -> bool:
    """Reloads the table, and commits what `prepare` stages, unless that returns False. Returns True if it committed.

    If another writer was faster, it starts again. After any error the commit may or may not have happened.
    """
    for attempt in range(_ATTEMPTS):
        change = Change(table.refresh())
        if not prepare(change):
            return False
        try:
            change.send()
        except CommitFailedException:
            time.sleep(random.uniform(0, 0.02 * 1.5**attempt))
        else:
            return True
    raise CommitFailedException(f"other writers were faster {_ATTEMPTS} times")


class Change(OpenTransaction):
    """Updates that the catalog accepts only if the main branch is still where it was when they were staged."""

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.table = table
        self._staged = table.metadata
        self._applied = 0

    @property
    def table_metadata(self) -> Any:
        """The metadata with the staged updates.

        It is cached, because pyiceberg copies all snapshots on each access, which would take most of a commit's time.
        """
        if self._applied < len(self.updates):
            self._staged = update_table_metadata(self.table.metadata, self.updates)
            self._applied = len(self.updates)
        return self._staged

    def files(self) -> list[FileScanTask]:
        """Returns the table's data files, each with the delete files that apply to it."""
        return list(DataScan(self.table_metadata, self.table.io).plan_files())

    def files_for_keys(self, column: str, ids: pa.Array) -> list[FileScanTask]:
        """Returns those of `files` that may have one of these ids of keys in a column, or a null."""
        tasks = self.files()
        if not tasks:  # the column comes with the first rows
            return []
        field_id = self.table_metadata.schema().find_field(column).field_id
        return [task for task in tasks if may_have_any(task.file, field_id, ids)]

    def read(self, tasks: Sequence[FileScanTask], *columns: str) -> pa.Table:
        """Returns the rows of files that are not deleted, by default with all columns."""
        schema = self.table_metadata.schema().select(*columns) if columns else self.table_metadata.schema()
        return ArrowScan(self.table_metadata, self.table.io, schema, AlwaysTrue()).to_table(tasks)

    def read_by_position(self, task: FileScanTask, *columns: str) -> pa.Table:
        """Returns all rows of a file, including the deleted ones, so that a row's number is its position."""
        return self.read([FileScanTask(task.file)], *columns)

    def deleted_positions(self, tasks: Sequence[FileScanTask]) -> dict[str, pa.Array]:
        """Returns the positions of the deleted rows in each of these files, by its path."""
        by_path = read_position_deletes(tasks, self.table.io)
        positions = {}
        for task in tasks:
            chunks = [chunk for column in by_path.get(task.file.file_path, ()) for chunk in column.chunks]
            positions[task.file.file_path] = pa.chunked_array(chunks, pa.int64()).unique()
        return positions

    def with_columns_for(self, rows: pa.Table, own_names: Collection[str]) -> pa.Table:
        """Stages the columns that the rows need, and returns the rows with all columns of the table.

        :param own_names: the columns that are not for fields of the values
        """
        try:
            placed = fitted(rows, arrow_columns(self.table_metadata.schema()))
            if self.rename_split_columns(placed.schema, own_names):
                placed = fitted(rows, arrow_columns(self.table_metadata.schema()))
        except pa.ArrowInvalid as error:
            raise CommitFailedException(f"another writer has added a column with another type: {error}") from None
        _KeepingRequired(self).union_by_name(placed.schema).commit()
        return conformed(placed, arrow_columns(self.table_metadata.schema()))

    def rename_split_columns(self, placed: pa.Schema, own_names: Collection[str]) -> bool:
        """Stages new names for the `split_columns`, and returns True if there are any. No file has to change."""
        schema = self.table_metadata.schema()
        renamed = [
            (path, column)
            for path, column in split_columns(arrow_columns(schema), placed)
            if path[0] not in own_names and not schema.find_field(".".join(path)).required  # that has no nulls
        ]
        self.rename_columns(renamed)
        return bool(renamed)

    def rename_columns(self, renamed: Sequence[tuple[tuple[str, ...], pa.Field]]) -> None:
        """Stages the name of each column at these paths, and the note of its field. Other comments stay if they can."""
        if not renamed:
            return
        schema = self.table_metadata.schema()
        with self.update_schema() as update:
            for path, column in renamed:
                if source_of(column) != column.name:
                    update.update_column(path, doc=note_of(column))
                elif is_note(schema.find_field(".".join(path)).doc):
                    update.update_column(path, doc="")
                update.rename_column(path, column.name)

    def can_replace_column(self, name: str) -> bool:
        """Returns True if neither the partitions nor the order nor a constraint of the table refer to the column."""
        metadata = self.table_metadata
        column = metadata.schema().find_field(name)
        layouts = (*metadata.partition_specs, *metadata.sort_orders)
        is_used = any(field.source_id == column.field_id for layout in layouts for field in layout.fields)
        return not (is_used or column.required)

    def replace_column(self, name: str, arrow_type: pa.DataType) -> None:
        """Stages an empty column of another type in the place of this one."""
        schema = self.table_metadata.schema()
        comment = schema.find_field(name).doc
        names = [field.name for field in schema.fields]
        self.update_schema().delete_column(name).commit()
        column = pa.field(name, arrow_type, metadata={"doc": comment} if comment else None)
        self.update_schema().union_by_name(pa.schema([column])).commit()
        if following_names := names[names.index(name) + 1 :]:
            self.update_schema().move_before(name, following_names[0]).commit()

    def write(self, rows: pa.Table) -> list[DataFile]:
        """Writes files, which are not yet part of the table."""
        if not len(rows):
            return []
        metadata = self.table_metadata
        if self._has_too_many_days(rows):
            spec_id = self._unpartitioned_spec_id()
            metadata = self.table_metadata.model_copy(update={"default_spec_id": spec_id})
        metadata = metadata.model_copy(update={"properties": metadata.properties | bounds_properties(rows)})
        return write_data_files(metadata, rows, self.table.io, file_id(self.table))

    def _has_too_many_days(self, rows: pa.Table) -> bool:
        partition_fields = self.table_metadata.spec().fields
        if len(partition_fields) != 1 or not partition_fields[0].name.endswith(DAY_PARTITION):
            return False  # the table's owner has chosen the partitions
        times = rows[self.table_metadata.schema().find_column_name(partition_fields[0].source_id)]
        return bool(pc.count_distinct(times.cast(pa.date32())).as_py() > _DAYS_MAX)

    def _unpartitioned_spec_id(self) -> int:
        """Returns the id of the spec without partitions. It stages one if the table has none."""
        metadata = self.table_metadata
        for spec in metadata.partition_specs:
            if spec.is_unpartitioned():
                return int(spec.spec_id)
        spec_id: int = max(metadata.specs()) + 1
        unchanged = AssertDefaultSpecId(default_spec_id=metadata.default_spec_id)
        self.stage(AddPartitionSpecUpdate(spec=PartitionSpec(spec_id=spec_id)), [unchanged])
        return spec_id

    def write_deletes(self, positions: Iterable[tuple[FileScanTask, pa.Array]]) -> list[DataFile]:
        """Writes one file of position deletes for each partition. They are not yet part of the table."""
        by_partition = defaultdict(list)
        for task, numbers in positions:
            if len(numbers):
                deletes = pa.table([pa.repeat(task.file.file_path, len(numbers)), numbers], _POSITION_DELETES)
                by_partition[task.file.spec_id, task.file.partition].append(deletes)
        return [self._write_deletes(pa.concat_tables(tables), *where) for where, tables in by_partition.items()]

    def _write_deletes(self, deletes: pa.Table, spec_id: int, partition: Any) -> DataFile:
        path = self.table.location_provider().new_data_location(f"{file_id(self.table)}-deletes.parquet")
        output = self.table.io.new_output(path)
        with output.create() as stream:
            ordered = deletes.sort_by([(name, "ascending") for name in deletes.column_names])
            pyarrow.parquet.write_table(ordered, stream, compression="zstd", use_dictionary=["file_path"])
        file = DataFile.from_args(
            content=DataFileContent.POSITION_DELETES,
            file_path=path,
            file_format=FileFormat.PARQUET,
            partition=partition,
            record_count=len(deletes),
            file_size_in_bytes=len(output),
        )
        file.spec_id = spec_id
        return file

    def snapshot(
        self,
        added: Collection[DataFile],
        removed: Collection[DataFile],
        summary: Mapping[str, str],
        *,
        same_rows: bool = False,
    ) -> None:
        """Stages a snapshot with other files, or with the same.

        :param same_rows: the new files have the rows of the old ones, so readers of changes can skip the snapshot
        """
        is_append = not removed and all(file.content == DataFileContent.DATA for file in added)
        operation = Operation.APPEND if is_append else Operation.REPLACE if same_rows else Operation.OVERWRITE
        SnapshotProducer(self, operation, added, set(removed), summary, file_id(self.table)).commit()

    def send(self) -> None:
        """Asks the catalog once to accept the staged updates.

        :raises CommitFailedException: another writer was faster
        """
        table = self.table
        before = self.table.metadata
        requirements = (*self.requirements, AssertTableUUID(uuid=before.table_uuid))
        response = table.catalog.commit_table(table, requirements, self.updates)
        table.refresh()  # in a folder, this also writes the version hint
        if isinstance(table.catalog, MetastoreCatalog):  # a REST catalog does this itself
            delete_old_metadata(table, before, response.metadata)


class _KeepingRequired(UpdateSchema):  # type: ignore[misc]
    """Adds and widens columns, but leaves those required that the table's owner has made so."""

    def make_column_optional(self, path: Any) -> UpdateSchema:
        return self
