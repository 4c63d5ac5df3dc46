"""The Iceberg table of a sink. Rows and offsets are one commit, and the offsets in the table are the only truth.

They are in the table's properties, which survive other tools' expiry of snapshots. Each snapshot's summary repeats all
of them, because a rollback does not change properties. The restores that the topic had are always stored with them.
"""

import json
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import pyarrow as pa
from pyiceberg.catalog import Catalog
from pyiceberg.conversions import from_bytes
from pyiceberg.exceptions import CommitFailedException, NoSuchTableError
from pyiceberg.manifest import DataFile
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask
from pyiceberg.table.snapshots import ancestors_of
from pyiceberg.transforms import DayTransform
from pyiceberg.types import IntegerType, LongType, NestedField, TimestamptzType

from ...proto.restores import RESTORES, last_restore_ms
from ..raw import ICEBERG_NAMES, OWN
from ..sources import source_of
from . import SinkError
from .change import DAY_PARTITION, Change, commit
from .columns import arrow_columns
from .restores import Checkpoint
from .upkeep import ARROW_BYTES, OFFSETS, Upkeep, has_offsets

logger = logging.getLogger(__name__)

REWRITTEN_AT: Final = "klamm.rewritten.sequence-number"
"""A property: the snapshot in which a column was replaced or filled. The files of earlier ones lack its values."""
NAMES_OF: Final = "klamm.names-of"
"""A property: the versions of the schemas whose names the columns have. Rows of other versions are refused."""
_FORMAT_KEY: Final = "klamm.format"
_FORMAT: Final = "1"
"""The layout of the sink's own columns and properties. A sink refuses to continue a table with any other."""
_OFFSET: Final = "klamm.offset."
_TOPIC_ID: Final = "klamm.topic-id"
_FIRST_TOPIC_ID: Final = "klamm.first-topic-id"
"""The oldest topic whose offsets the table's topic continues, or else that topic itself."""
_PROPERTIES: Final = {
    "commit.manifest-merge.enabled": "true",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "20",
}
_UPSERT_NAMES: Final = ("upsert_key", "upsert_source", "upsert_binlog", "upsert_server_id", "lsn", "has_new_key")
_OWN_NAMES: Final = (*OWN, DAY_PARTITION, *_UPSERT_NAMES)


class Staged(NamedTuple):
    """The files that a commit adds."""

    files: list[DataFile]
    arrow_bytes: int
    """The size of their rows in memory."""


class TableSettings(NamedTuple):
    """The topic of a table, and those arguments of `sink` that must not change."""

    topic: str
    topic_id: str
    prefix: str = "_"
    unwrap: bool = True
    raw: bool = False
    earlier_ids: Sequence[str] = ()
    """The topics whose offsets this one continues. The next commit takes their table over, and it then refuses their
    sinks, because those topics may have got other records at the same offsets."""
    restores: str = ""
    """The topic's `klamm.restores`."""
    accepts_differences: bool = False
    """An upsert goes on although it knows that rows differ from the database. This one may change."""
    keeps_reserved_names: bool = False
    """A new table gets `_partition`, because it belongs to a table that has this column."""


class SinkTable:
    """Opens the table `name`, or creates it. An offset is that of the next record that the table lacks."""

    mode = "append"

    def __init__(self, catalog: Catalog, name: str, settings: TableSettings) -> None:
        self.name = name
        self.topic_id = settings.topic_id
        self._topic_ids = (settings.topic_id, *settings.earlier_ids)
        self._restores = settings.restores
        self.prefix = settings.prefix
        self.keeps_reserved_names = settings.keeps_reserved_names
        self.iceberg = self._open(catalog)
        self.keeps_reserved_names = "_partition" in self.iceberg.schema().column_names
        """A table that was created with this column goes on with it, and with `_deleted`."""
        self.own_names = frozenset(map(self.own_name, _OWN_NAMES))
        """Those of the columns that are not for fields of the values."""
        self._settings = {
            _FORMAT_KEY: _FORMAT,
            "klamm.topic": settings.topic,
            _TOPIC_ID: settings.topic_id,
            "klamm.mode": self.mode,
            "klamm.prefix": settings.prefix,
            "klamm.unwrap": str(settings.unwrap).lower(),
        }
        self._row_settings = {"klamm.raw": str(settings.raw).lower()}
        """These are fixed by the first rows, so that a sink that was refused for want of one can still be given it."""
        if self.iceberg.format_version != 2:
            raise SinkError(f"the table {name} must have version 2 of Iceberg's format; choose another table")
        if _TOPIC_ID in self.properties and self.properties.get(_FORMAT_KEY) != _FORMAT:
            raise SinkError(f"{name} was written by another version of Klamm; use that one, or choose another table")
        self._upkeep = Upkeep(self.iceberg, lambda: self._summary(self._offsets()))

    def _open(self, catalog: Catalog) -> Any:
        with suppress(NoSuchTableError):
            return catalog.load_table(self.name)
        timestamp = NestedField(3, self.own_name("timestamp"), TimestamptzType())
        schema = Schema(
            NestedField(1, self.own_name("partition"), IntegerType()),
            NestedField(2, self.own_name("offset"), LongType()),
            timestamp,
        )
        day = PartitionField(
            source_id=timestamp.field_id, field_id=1000, transform=DayTransform(), name=self.own_name(DAY_PARTITION)
        )
        partition_spec = PartitionSpec(day) if self.mode == "append" else PartitionSpec()

        namespace = Catalog.namespace_from(self.name)
        if not catalog.namespace_exists(namespace):
            catalog.create_namespace_if_not_exists(namespace)
        return catalog.create_table_if_not_exists(
            self.name, schema, partition_spec=partition_spec, properties=_PROPERTIES
        )

    def offsets(self) -> dict[int, int]:
        """Reloads the table, and returns the offset of each partition, lowered to the end of any new restore.

        :raises SinkError: the table is from another topic or other settings, or its offsets are not known
        """
        self.iceberg.refresh()
        return self._offsets()

    def has_new_restore(self) -> bool:
        """Returns True if the topic was restored since the last commit of the table as it was last loaded."""
        return self._checkpoint().restores != self._restores

    def has_new_copy(self) -> bool:
        """Like `has_new_restore`, but also returns True after a migration."""
        return self.properties.get(_TOPIC_ID, self.topic_id) != self.topic_id or self.has_new_restore()

    def follow_restore(self) -> None:
        """Stores the offsets that apply after a new restore. The table then refuses the sinks of the old cluster."""
        offsets = self.offsets()
        for partition, old_offset in self._checkpoint().offsets.items():
            if offsets[partition] < old_offset:
                logger.warning(
                    "Going back from offset %d to %d of partition %d after a restore. %s keeps the lost records",
                    old_offset,
                    offsets[partition],
                    partition,
                    self.name,
                )
        self.commit(None, {}, {})

    def _check_settings(self) -> None:
        for key, wanted in (self._settings | self._row_settings).items():
            stored = self.iceberg.metadata.properties.get(key, wanted)
            is_continued = key == _TOPIC_ID and (stored in self._topic_ids or self._is_restored_from_same_topic())
            if stored != wanted and not is_continued:
                difference = f"{self.name} has {key}={stored}, and this sink {wanted}"
                problem = f"{difference}; use the options of its first sink, or choose another table"
                if key == _TOPIC_ID:
                    cause = "the topic was deleted and created again, or is in another cluster"
                    problem = f"{cause}: {difference}; choose another table"
                raise SinkError(problem)

    def _is_restored_from_same_topic(self) -> bool:
        """Returns True if this topic has the same origin as the table's, and was restored later.

        Two restores of one directory make two topics, and neither has the id of the other.
        """
        properties = self.iceberg.metadata.properties
        is_later = last_restore_ms(self._restores) > last_restore_ms(properties.get(RESTORES, ""))
        return is_later and properties.get(_FIRST_TOPIC_ID) in self._topic_ids

    def _offsets(self) -> dict[int, int]:
        checkpoint = self._checkpoint()
        # Otherwise the sinks of two clusters would set each other back, and add the same records again and again.
        if checkpoint.offsets and last_restore_ms(checkpoint.restores) > last_restore_ms(self._restores):
            raise SinkError(
                f"{self.name} has continued in another cluster, where the topic was restored later; "
                "use the address of that cluster, or choose another table"
            )
        return checkpoint.offsets_after(self._restores)

    def _checkpoint(self) -> Checkpoint:
        """Returns the offsets of the newest snapshot that has any, or else those in the table's properties."""
        self._check_settings()
        metadata = self.iceberg.metadata
        current = metadata.current_snapshot()
        if current and current.sequence_number < int(metadata.properties.get(REWRITTEN_AT, 0)):
            raise SinkError(
                f"{self.name} was rolled back to before a column got a wider type or a default; choose a later snapshot"
            )
        oldest = 0
        for snapshot in ancestors_of(current, metadata):
            if has_offsets(snapshot):
                listed = json.loads(snapshot.summary[OFFSETS])
                offsets = {int(partition): offset for partition, offset in listed.items()}
                return Checkpoint(offsets, snapshot.summary[RESTORES] or "")
            oldest = snapshot.sequence_number
        if any(snapshot.sequence_number > oldest and has_offsets(snapshot) for snapshot in metadata.snapshots):
            raise SinkError(f"{self.name} was rolled back to a snapshot without offsets; choose one that a sink wrote")
        stored = {key: offset for key, offset in metadata.properties.items() if key.startswith(_OFFSET)}
        offsets = {int(key.rpartition(".")[2]): int(offset) for key, offset in stored.items()}
        return Checkpoint(offsets, metadata.properties.get(RESTORES, ""))

    def commit(
        self,
        rows: pa.Table | None,
        begun: Mapping[int, int],
        reached: Mapping[int, int],
        properties: Mapping[str, str] | None = None,
    ) -> bool:
        """Adds rows, and moves the offsets of the partitions in `reached` there. It can be repeated after any error.

        Returns False, and changes nothing, if another writer has moved one of these offsets away from `begun`.
        """
        written: dict[object, list[DataFile]] = {}

        def stage(change: Change, _: Mapping[int, int]) -> Staged:
            placed = change.with_columns_for(rows, self.own_names)
            # Another attempt can use the same files, unless their columns have got other ids.
            metadata = change.table_metadata
            layout = (metadata.schema().model_dump_json(), metadata.default_spec_id)
            if layout not in written or any(file.spec_id not in metadata.specs() for file in written[layout]):
                written[layout] = change.write(placed)
            return Staged(written[layout], placed.nbytes)

        return self._commit(stage if rows is not None and len(rows) else None, begun, reached, properties or {})

    def _commit(
        self,
        stage: Callable[[Change, Mapping[int, int]], Staged] | None,
        begun: Mapping[int, int],
        reached: Mapping[int, int],
        properties: Mapping[str, str],
    ) -> bool:
        """Commits the files that `stage` writes for the table as it is, and its offsets."""

        def prepare(change: Change) -> bool:
            before = self._offsets()
            if any(before.get(partition, 0) != begun.get(partition, 0) for partition in reached):
                return False
            if NAMES_OF in properties and properties[NAMES_OF] != self.properties.get(NAMES_OF):
                raise CommitFailedException("the table has followed another version of the schema")
            after = {**before, **reached}
            staged = Staged([], 0) if stage is None else stage(change, before)
            change.snapshot(staged.files, (), self._summary(after) | {ARROW_BYTES: str(staged.arrow_bytes)})
            self._stage_properties(change, after, {**properties, **(self._row_settings if staged.files else {})})
            return True

        if commit(self.iceberg, prepare):
            return True
        return reached.items() <= self._offsets().items()  # an earlier attempt may have succeeded unnoticed

    def stage_rewrite(
        self, change: Change, tasks: Sequence[FileScanTask], rewritten: Mapping[DataFile, list[DataFile]]
    ) -> None:
        """Stages new files for some of `tasks`, which are all files of the table, because their columns change."""
        old_files = {file for task in tasks if task.file in rewritten for file in (task.file, *task.delete_files)}
        old_files -= {file for task in tasks if task.file not in rewritten for file in task.delete_files}
        new_files = [file for files in rewritten.values() for file in files]
        change.snapshot(new_files, old_files, self._summary(self._offsets()))
        change.set_properties({REWRITTEN_AT: str(change.table_metadata.last_sequence_number)})

    def _stage_properties(self, change: Change, offsets: Mapping[int, int], more: Mapping[str, str]) -> None:
        """Stages the offsets and settings as properties, and removes the offsets that a rollback has undone."""
        stored = {f"{_OFFSET}{self.topic_id}.{partition}": str(offset) for partition, offset in offsets.items()}
        if undone := [key for key in self.iceberg.properties if key.startswith(_OFFSET) and key not in stored]:
            change.remove_properties(*undone)
        history = {RESTORES: self._restores, _FIRST_TOPIC_ID: self._topic_ids[-1]}
        change.set_properties(stored | history | self._settings | dict(more))

    def own_name(self, name: str) -> str:
        """Returns the name of one of the sink's own columns, such as `_offset` for "offset"."""
        prefixed = self.prefix + name
        return prefixed if self.keeps_reserved_names else ICEBERG_NAMES.get(prefixed, prefixed)

    def _summary(self, offsets: Mapping[int, int]) -> dict[str, str]:
        return {OFFSETS: json.dumps(offsets, separators=(",", ":")), RESTORES: self._restores}

    @property
    def properties(self) -> Mapping[str, str]:
        """Those of the table as it was last loaded."""
        return dict(self.iceberg.metadata.properties)

    def columns(self) -> pa.Schema:
        """Returns the columns of the table as it was last loaded."""
        return arrow_columns(self.iceberg.schema())

    def value_columns(self, columns: pa.Schema | None = None) -> list[pa.Field]:
        """Returns the columns that are for fields of the values, by default of the whole table."""
        return [column for column in columns or self.columns() if source_of(column) not in self.own_names]

    def is_empty(self) -> bool:
        """Returns True if the table, as it was last loaded, has no data file."""
        return not Change(self.iceberg).files()

    def set_property(self, name: str, value: str) -> None:
        """Commits a property, without a snapshot."""

        def prepare(change: Change) -> bool:
            change.set_properties({name: value})
            return True

        commit(self.iceberg, prepare)

    def rename_split_columns(self) -> None:
        """Takes a field's name from its column if the table has further columns for that field."""
        commit(self.iceberg, lambda change: change.rename_split_columns(pa.schema([]), self.own_names))

    def maintain(self) -> bool:
        """Merges small files, expires snapshots and deletes unused files, after 20 snapshots or a day.

        Returns True if that was due.
        """
        return self._upkeep.run_if_due()

    def remove_files_before(self, time_ms: int) -> None:
        """Removes the files whose records are all older."""

        def prepare(change: Change) -> bool:
            column = self.iceberg.schema().find_field(self.own_name("timestamp"))
            newest_times = {task.file: (task.file.upper_bounds or {}).get(column.field_id) for task in change.files()}
            old_files = [
                file
                for file, newest in newest_times.items()
                if newest is None or from_bytes(column.field_type, newest) < time_ms * 1000
            ]
            if old_files:
                change.snapshot((), old_files, self._summary(self._offsets()))
            return bool(old_files)

        commit(self.iceberg, prepare)
