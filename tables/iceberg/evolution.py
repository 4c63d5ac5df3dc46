"""Makes a table follow the versions of its topic's schemas, so that its columns have what those of a scan have.

It takes two commits before the first rows of a new version: one renames columns, and one fills the earlier rows. Each
stores the versions that it has followed, so that it happens once, and so that a sink that knows fewer is refused.
"""

import hashlib
import json
import logging
from collections.abc import Callable, Mapping
from functools import reduce
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask

from ...schemas.schema import Schema
from ..changes.reader import ChangeReader
from ..contents import Contents
from ..decoding import Decoder
from ..writers import Writer
from .change import Change, commit
from .columns import arrow_columns, conformed
from .fills import Fill, filled, fills_of
from .levels import Level
from .renames import renamed_columns
from .table import NAMES_OF, SinkTable

logger = logging.getLogger(__name__)

_VALUES_OF: Final = "klamm.values-of"
"""Like `NAMES_OF`, for the versions whose defaults the rows have."""


def stored_messages(table: SinkTable) -> list[str]:
    """Returns the Protobuf messages of the table's records. Its names depend on them, as those of a scan do."""
    marks = json.loads(table.properties.get(NAMES_OF, "{}"))
    return [message for mark in marks.values() for message in mark["messages"] if message]


def has_followed(table: SinkTable, decoder: Decoder) -> bool:
    """Returns False if the table has followed other versions than the decoder knows, as after another sink's commit."""
    return table.properties.get(NAMES_OF, "{}") == _marks(decoder)


class Evolution:
    """Brings a table up to the versions that a reader knows.

    The methods raise `CommitFailedException` if another sink has meanwhile followed other versions.

    :param column_named: returns the name and the source that a column of the reader has in the table
    """

    def __init__(self, table: SinkTable, reader: ChangeReader, column_named: Callable[[str], pa.Field]) -> None:
        self._table = table
        self._reader = reader
        self._column_named = column_named
        self._marks = _marks(reader.decoder)
        self._has_versions = bool(reader.decoder.key.versions or reader.decoder.value.versions)
        self._names_at_start = table.properties.get(NAMES_OF)
        self._written: dict[object, list[DataFile] | None] = {}

    def rename_columns(self) -> None:
        """Renames the columns whose fields have another name. No file has to change."""
        self._follow(NAMES_OF, self._stage_names)

    def fill_rows(self, rows: pa.Table) -> dict[str, str]:
        """Adds the columns of these new rows, and fills them in the earlier ones. Returns the rows' properties."""
        self._follow(_VALUES_OF, lambda change: self._stage_values(change, rows))
        return {NAMES_OF: self._marks} if self._has_versions else {}

    def _follow(self, name: str, stage: Callable[[Change], None]) -> None:
        def prepare(change: Change) -> bool:
            properties = self._table.properties
            if properties.get(NAMES_OF) not in (self._names_at_start, self._marks):
                raise CommitFailedException("another sink has followed another version of the schema")
            if properties.get(name) == self._marks:
                return False
            stage(change)
            change.set_properties({name: self._marks})
            return True

        if self._has_versions and self._table.properties.get(name) != self._marks:
            commit(self._table.iceberg, prepare)

    def _levels(self, change: Change, name: str) -> list[Level]:
        """Returns the top of the table for the keys and for the values, if their schemas have versions."""
        columns = list(arrow_columns(change.table_metadata.schema()))
        marks = json.loads(self._table.properties.get(name, "{}"))
        key, value = self._reader.decoder.key, self._reader.decoder.value
        prefix = self._reader.decoder.prefix
        levels = []
        if key.versions:
            followed = _followed(key, marks)
            levels.append(Level(key.union, columns, followed, lambda name: self._column_named(prefix + name)))
        if value.versions and (struct := self._reader.row_struct()):
            levels.append(Level(struct, columns, _followed(value, marks), self._column_named))
        return levels

    def _stage_names(self, change: Change) -> None:
        change.rename_columns([pair for level in self._levels(change, NAMES_OF) for pair in renamed_columns(level)])

    def _stage_values(self, change: Change, rows: pa.Table) -> None:
        tasks = change.files()
        if not tasks:
            return
        last_id = change.table_metadata.last_column_id
        change.with_columns_for(rows, self._table.own_names)
        schema = change.table_metadata.schema()

        def id_of(path: tuple[str, ...]) -> int:
            return int(schema.find_field(".".join(path)).field_id)

        levels = self._levels(change, _VALUES_OF)
        fills = [fill for level in levels for fill in fills_of(level, lambda path: id_of(path) > last_id)]
        ids = [id_of(fill.path) for fill in fills]
        with_nulls = [task for task in tasks if any((task.file.null_value_counts or {}).get(id_) != 0 for id_ in ids)]
        if with_nulls:
            names = " and ".join(dict.fromkeys(".".join(fill.path) for fill in fills))
            logger.info("Filling %s in the earlier rows of %s", names, self._table.name)
        rewritten = {task.file: files for task in with_nulls if (files := self._rewritten(change, task, fills))}
        if rewritten:
            self._table.stage_rewrite(change, tasks, rewritten)

    def _rewritten(self, change: Change, task: FileScanTask, fills: list[Fill]) -> list[DataFile] | None:
        """Writes the files that replace one, unless it stays as it is.

        A large table takes longer than other sinks pause between commits, so another attempt uses the same files.
        """
        metadata = change.table_metadata
        deletes = frozenset(file.file_path for file in task.delete_files)
        state = (task.file.file_path, deletes, metadata.schema().model_dump_json(), metadata.default_spec_id)
        if state not in self._written or any(
            file.spec_id not in metadata.specs() for file in self._written[state] or ()
        ):
            rows = conformed(change.read([task]), arrow_columns(metadata.schema()))
            changed = filled(rows, fills, self._has_fields(rows)) if len(rows) else None
            self._written[state] = None if changed is None else change.write(changed)
        return self._written[state]

    def _has_fields(self, rows: pa.Table) -> pa.Array:
        """Returns false for tombstones, bad records, undecoded values, and the rows of other programs."""
        offset, deleted, error, value = map(self._table.own_name, ("offset", "deleted", "error", "value"))
        signs = [rows[name].is_null() for name in (error, value) if name in rows.column_names]
        if deleted in rows.column_names:
            signs.append(pc.invert(rows[deleted].fill_null(False)))
        return reduce(pc.and_, signs, rows[offset].is_valid()).combine_chunks()


def _marks(decoder: Decoder) -> str:
    """Describes the versions that a decoder knows. Tables store the text, so its form must not change."""
    marks = {
        contents.subject.part: {
            "schema": _fingerprint(contents.versions[-1]),
            "messages": sorted({writer.message for writer in contents.versions}),
        }
        for contents in (decoder.key, decoder.value)
        if contents.versions
    }
    return json.dumps(marks, separators=(",", ":"))


def _followed(contents: Contents, marks: Mapping[str, Any]) -> set[Writer] | None:
    """Returns the versions that a table has followed, or None if it does not say, or the registry has lost the last."""
    mark = marks.get(contents.subject.part)
    if mark is None:
        return None
    versions = contents.versions
    ends = [end for end, writer in enumerate(versions, start=1) if _fingerprint(writer) == mark["schema"]]
    return {writer for writer in versions[: ends[-1]] if writer.message in mark["messages"]} if ends else None


def _fingerprint(writer: Writer) -> str:
    """Identifies a schema also in another registry, where it may have another id and another version."""
    assert isinstance(writer.schema, Schema)
    return hashlib.sha256(json.dumps([writer.schema.text, writer.schema.imports]).encode()).hexdigest()[:32]
