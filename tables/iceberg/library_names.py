"""The private names of pyiceberg that Klamm uses. Other modules use the names that they get here.

The library's public interface cannot send a transaction just once (see change.py), and cannot write position deletes.
So pyproject.toml allows only one minor version of it, and tests/unit/tables/test_library_names.py fails if another one
lacks a name.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from typing import Any
from uuid import UUID

import pyarrow as pa
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import _dataframe_to_data_files, _read_all_delete_files
from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestWriter,
    ManifestWriterV2,
    write_manifest_list,
)
from pyiceberg.table import FileScanTask, Table, Transaction
from pyiceberg.table.snapshots import Operation, Snapshot, SnapshotSummaryCollector, Summary, update_snapshot_summaries
from pyiceberg.table.update.snapshot import _MergeAppendFiles


class OpenTransaction(Transaction):  # type: ignore[misc]
    """A transaction that gives access to what it has staged."""

    _updates: tuple[Any, ...]
    _requirements: tuple[Any, ...]

    @property
    def updates(self) -> tuple[Any, ...]:
        """The staged changes of the table's metadata."""
        return self._updates

    @property
    def requirements(self) -> tuple[Any, ...]:
        """The conditions under which the catalog may accept the updates."""
        return self._requirements

    def stage(self, update: Any, requirements: Iterable[Any]) -> None:
        """Adds an update with its requirements."""
        self._updates += (update,)
        self._requirements += tuple(requirements)


class _DeleteManifestWriter(ManifestWriterV2):  # type: ignore[misc]
    def content(self) -> ManifestContent:
        return ManifestContent.DELETES

    @property
    def _meta(self) -> dict[str, str]:
        return {**super()._meta, "content": "deletes"}


class SnapshotProducer(_MergeAppendFiles):  # type: ignore[misc]
    """Stages a snapshot that adds and removes files of data and of position deletes, with any partition spec.

    pyiceberg's own producers write no delete files, and lack the operation "replace".

    :param file_id: for the names of its files
    """

    def __init__(
        self,
        transaction: OpenTransaction,
        operation: Operation,
        added: Collection[DataFile],
        removed: Collection[DataFile],
        summary: Mapping[str, str],
        file_id: UUID,
    ) -> None:
        file_io = transaction._table.io
        super().__init__(operation, transaction, file_io, commit_uuid=file_id, snapshot_properties=dict(summary))
        self._added = added
        self._removed = removed
        self._is_empty = False

    def _commit(self) -> Any:
        updates, requirements = super()._commit()
        if self._is_empty:
            self._rewrite_empty_list(updates[0].snapshot)
        return updates, requirements

    def _rewrite_empty_list(self, snapshot: Snapshot) -> None:
        """Leaves only the header of a manifest list. pyiceberg adds a block of no records, which DuckDB 2.0 refuses."""
        with write_manifest_list(
            format_version=self._transaction.table_metadata.format_version,
            output_file=self._io.new_output(snapshot.manifest_list),
            snapshot_id=snapshot.snapshot_id,
            parent_snapshot_id=snapshot.parent_snapshot_id,
            sequence_number=snapshot.sequence_number,
            avro_compression=self._compression,
        ):
            pass

    def _manifests(self) -> list[ManifestFile]:
        groups = defaultdict(list)
        for file in self._added:
            is_data = file.content == DataFileContent.DATA
            groups[ManifestContent.DATA if is_data else ManifestContent.DELETES, file.spec_id].append(file)
        manifests = []
        for (content, spec_id), files in groups.items():
            with self._writer(content, spec_id) as writer:
                for file in files:
                    status = ManifestEntryStatus.ADDED
                    writer.add(ManifestEntry.from_args(status=status, snapshot_id=self.snapshot_id, data_file=file))
            manifests.append(writer.to_manifest_file())
        manifests += map(self._without_removed, self._existing_manifests())
        merged = list(self._process_manifests(manifests))
        self._is_empty = not merged
        return merged

    def _without_removed(self, manifest: ManifestFile) -> ManifestFile:
        entries = self.fetch_manifest_entry(manifest) if self._removed else []
        if not any(entry.data_file in self._removed for entry in entries):
            return manifest
        with self._writer(manifest.content, manifest.partition_spec_id) as writer:
            for entry in entries:
                if entry.data_file in self._removed:
                    writer.delete(entry)
                else:
                    writer.existing(entry)
        return writer.to_manifest_file()

    def _writer(self, content: ManifestContent, spec_id: int) -> ManifestWriter:
        writer_class = ManifestWriterV2 if content == ManifestContent.DATA else _DeleteManifestWriter
        output = self.new_manifest_output()
        return writer_class(self.spec(spec_id), self.schema(), output, self.snapshot_id, self._compression)

    def _summary(self, snapshot_properties: Mapping[str, str]) -> Summary:
        metadata = self._transaction.table_metadata
        schema = metadata.schema()
        specs = metadata.specs()
        collector = SnapshotSummaryCollector()
        for file in self._added:
            collector.add_file(file, schema, specs[file.spec_id])
        for file in self._removed:
            collector.remove_file(file, schema, specs[file.spec_id])
        parent = metadata.current_snapshot()
        counts = Summary(Operation.OVERWRITE, **collector.build(), **snapshot_properties)
        with_totals = update_snapshot_summaries(counts, parent.summary if parent else None)
        return Summary(self._operation, **with_totals.additional_properties)


def read_position_deletes(tasks: Iterable[FileScanTask], file_io: FileIO) -> dict[str, list[pa.ChunkedArray]]:
    """Returns the positions in the delete files of these data files, by the path of the data file."""
    return dict(_read_all_delete_files(file_io, tasks))


def write_data_files(metadata: Any, rows: pa.Table, file_io: FileIO, file_id: UUID) -> list[DataFile]:
    """Writes rows to files whose names contain `file_id`, without adding them to the table."""
    files = list(_dataframe_to_data_files(metadata, rows, file_io, file_id))
    for file in files:
        file.spec_id = metadata.default_spec_id  # the library passes it to a constructor that drops it
    return files


def delete_old_metadata(table: Table, before: Any, after: Any) -> None:
    """Deletes the metadata files that a commit has dropped from the table's log, if the table asks for that."""
    table.catalog._delete_old_metadata(table.io, before, after)


def set_timeout(catalog: RestCatalog, timeout_s: float) -> None:
    """Limits the time for which each request to a catalog waits."""
    catalog._session.request = partial(catalog._session.request, timeout=timeout_s)
