"""The private names of pyiceberg that Klamm uses. Other modules use the names that they get here.

The library's public interface cannot send a transaction just once (see change.py). So pyproject.toml allows only one
minor version of it, and tests/unit/tables/test_library_names.py fails if another one lacks a name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any
from uuid import UUID

import pyarrow as pa
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.manifest import DataFile
from pyiceberg.table import Table, Transaction
from pyiceberg.table.snapshots import Operation, Summary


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

    def append_producer(self, summary: Mapping[str, str]) -> Any:
        """Returns the producer of a snapshot that adds files. It merges manifests if the table asks for that."""
        return self._append_snapshot_producer(summary)


def mark_as_replace(producer: Any) -> None:
    """Gives a producer's snapshot the operation "replace", which pyiceberg does not offer."""
    summarize = producer._summary

    def summarize_as_replace(properties: Mapping[str, str]) -> Summary:
        return Summary(Operation.REPLACE, **summarize(properties).additional_properties)

    producer._summary = summarize_as_replace


def write_data_files(metadata: Any, rows: pa.Table, file_io: FileIO, file_id: UUID) -> list[DataFile]:
    """Writes rows to files whose names contain `file_id`, without adding them to the table."""
    return list(_dataframe_to_data_files(metadata, rows, file_io, file_id))


def delete_old_metadata(table: Table, before: Any, after: Any) -> None:
    """Deletes the metadata files that a commit has dropped from the table's log, if the table asks for that."""
    table.catalog._delete_old_metadata(table.io, before, after)


def set_timeout(catalog: RestCatalog, timeout_s: float) -> None:
    """Limits the time for which each request to a catalog waits."""
    catalog._session.request = partial(catalog._session.request, timeout=timeout_s)
