"""One attempt to change an Iceberg table.

pyiceberg's own `commit_transaction` is not used. It repeats a refused append on top of whatever was committed since,
which doubles the rows of a writer that is out of date. With its retries switched off, it deletes the files of a
refused request, although an earlier copy of that request may have succeeded.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import pyarrow as pa
from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile
from pyiceberg.table import DataScan, FileScanTask, Table
from pyiceberg.table.update import AssertTableUUID, update_table_metadata

from .catalog import file_id
from .library_names import OpenTransaction, delete_old_metadata, mark_as_replace, write_data_files

_ATTEMPTS: Final = 10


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

    def read(self, tasks: Sequence[FileScanTask], *columns: str) -> pa.Table:
        """Returns the rows of files, by default with all columns."""
        schema = self.table_metadata.schema().select(*columns) if columns else self.table_metadata.schema()
        return ArrowScan(self.table_metadata, self.table.io, schema, AlwaysTrue()).to_table(tasks)

    def write(self, rows: pa.Table) -> list[DataFile]:
        """Writes files, which are not yet part of the table."""
        if not len(rows):
            return []
        return write_data_files(self.table_metadata, rows, self.table.io, file_id(self.table))

    def add(self, files: Iterable[DataFile], summary: Mapping[str, str]) -> None:
        """Stages a snapshot with more files, or with none."""
        self._snapshot(self.append_producer(summary), (), files)

    def replace(
        self, old: Iterable[FileScanTask], new: Iterable[DataFile], summary: Mapping[str, str], *, same_rows: bool
    ) -> None:
        """Stages a snapshot with other files."""
        producer = self.update_snapshot(summary).overwrite()
        if same_rows:  # readers of changes skip the operation "replace"
            mark_as_replace(producer)
        self._snapshot(producer, old, new)

    def _snapshot(self, producer: Any, old: Iterable[FileScanTask], new: Iterable[DataFile]) -> None:
        producer.commit_uuid = file_id(self.table)
        for task in old:
            producer.delete_data_file(task.file)
        for file in new:
            producer.append_data_file(file)
        producer.commit()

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
