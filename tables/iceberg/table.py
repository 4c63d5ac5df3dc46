"""The Iceberg table of a sink. Rows and offsets are one commit, and the offsets in the table are the only truth.

They are in the table's properties, which survive other tools' expiry of snapshots. Each snapshot's summary repeats all
of them, because a rollback does not change properties.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table.snapshots import ancestors_of
from pyiceberg.transforms import DayTransform
from pyiceberg.types import IntegerType, LongType, NestedField, TimestamptzType

from . import SinkError
from .change import Change, commit
from .columns import fitted
from .upkeep import ARROW_BYTES, OFFSETS, SNAPSHOTS_KEPT, Upkeep, has_offsets

_OFFSET: Final = "klamm.offset."
_TOPIC_ID: Final = "klamm.topic-id"
_PROPERTIES: Final = {
    "commit.manifest-merge.enabled": "true",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "20",
    SNAPSHOTS_KEPT: "100",
}


class SinkTable:
    """Opens the table `name`, or creates it. An offset is that of the next record that the table lacks.

    :param earlier_ids: the topics whose offsets this one continues. The next commit takes their table over, and it then
        refuses their sinks, because those topics may have got other records at the same offsets.
    """

    def __init__(
        self,
        catalog: Catalog,
        name: str,
        topic: str,
        topic_id: str,
        *,
        upsert: bool,
        prefix: str = "_",
        earlier_ids: Collection[str] = (),
    ):
        self._name = name
        self.topic_id = topic_id
        self._earlier_ids = earlier_ids
        self._upsert = upsert
        self._prefix = prefix
        self._settings = {
            "klamm.topic": topic,
            _TOPIC_ID: topic_id,
            "klamm.mode": "upsert" if upsert else "append",
            "klamm.prefix": prefix,
        }
        self.iceberg = self._open(catalog)
        if self.iceberg.format_version != 2:
            raise SinkError(f"the table {name} must have version 2 of Iceberg's format; choose another table")
        self._upkeep = Upkeep(self.iceberg, lambda: self._summary(self._offsets()))

    def _open(self, catalog: Catalog) -> Any:
        with suppress(NoSuchTableError):
            return catalog.load_table(self._name)
        timestamp = NestedField(3, self._column("timestamp"), TimestamptzType())
        schema = Schema(
            NestedField(1, self._column("partition"), IntegerType()),
            NestedField(2, self._column("offset"), LongType()),
            timestamp,
        )
        day = PartitionField(
            source_id=timestamp.field_id, field_id=1000, transform=DayTransform(), name=self._column("timestamp_day")
        )
        partition_spec = PartitionSpec() if self._upsert else PartitionSpec(day)

        namespace = Catalog.namespace_from(self._name)
        if not catalog.namespace_exists(namespace):
            catalog.create_namespace_if_not_exists(namespace)
        return catalog.create_table_if_not_exists(
            self._name, schema, partition_spec=partition_spec, properties=_PROPERTIES
        )

    def offsets(self) -> dict[int, int]:
        """Reloads the table, and returns the offset of each partition.

        :raises SinkError: the table is from another topic or other settings, or its offsets are not known
        """
        self.iceberg.refresh()
        return self._offsets()

    def _check_settings(self) -> None:
        for key, wanted in self._settings.items():
            stored = self.iceberg.metadata.properties.get(key, wanted)
            is_continued = key == _TOPIC_ID and stored in self._earlier_ids
            if stored != wanted and not is_continued:
                problem = f"{self._name} has {key}={stored}, and this sink {wanted}; choose another table"
                if key == _TOPIC_ID:
                    problem = f"the topic was deleted and created again, or is in another cluster: {problem}"
                raise SinkError(problem)

    def _offsets(self) -> dict[int, int]:
        """Returns the offsets of the newest snapshot that has any, or else those in the table's properties."""
        self._check_settings()
        metadata = self.iceberg.metadata
        oldest = 0
        for snapshot in ancestors_of(metadata.current_snapshot(), metadata):
            if has_offsets(snapshot):
                return {int(partition): offset for partition, offset in json.loads(snapshot.summary[OFFSETS]).items()}
            oldest = snapshot.sequence_number
        if any(snapshot.sequence_number > oldest and has_offsets(snapshot) for snapshot in metadata.snapshots):
            raise SinkError(f"{self._name} was rolled back to a snapshot without offsets; choose one that a sink wrote")
        stored = {key: offset for key, offset in metadata.properties.items() if key.startswith(_OFFSET)}
        return {int(key.rpartition(".")[2]): int(offset) for key, offset in stored.items()}

    def commit(self, rows: pa.Table | None, begun: Mapping[int, int], reached: Mapping[int, int]) -> bool:
        """Adds rows, and moves the offsets of the partitions in `reached` there. It can be repeated after any error.

        Returns False, and changes nothing, if another writer has moved one of these offsets away from `begun`.
        For upserts, the rows need the column `_raw_key` without nulls, and those of a partition must be in order.
        """
        changed_keys = None
        if rows is not None and self._upsert:
            keys = pa.table({"key": self._keys(rows), "row": pa.arange(0, len(rows))})
            last = keys.group_by("key").aggregate([("row", "max")]).sort_by("row_max")
            changed_keys = last["key"].combine_chunks()
            rows = rows.take(last["row_max"])
            rows = rows.filter(pc.invert(rows[self._column("deleted")])).drop_columns(self._column("deleted"))
        written: dict[object, list[Any]] = {}

        def prepare(change: Change) -> bool:
            before = self._offsets()
            if any(before.get(partition, 0) != begun.get(partition, 0) for partition in reached):
                return False
            after = {**before, **reached}
            files = []
            size = {}
            if rows is not None and len(rows):
                placed = fitted(rows, schema_to_pyarrow(self.iceberg.schema()))
                change.update_schema().union_by_name(placed.schema).commit()
                # Another attempt can use the same files, unless their columns have got other ids.
                layout = (change.table_metadata.schema().model_dump_json(), self.iceberg.metadata.default_spec_id)
                files = written.get(layout) or change.write(placed)
                written[layout] = files
                size = {ARROW_BYTES: str(placed.nbytes)}
            if changed_keys is not None and self._column("raw_key") in self.iceberg.schema().column_names:
                self._remove(change, changed_keys, self._summary(before))
            change.add(files, self._summary(after) | size)
            self._stage_properties(change, after)
            return True

        if commit(self.iceberg, prepare):
            return True
        return reached.items() <= self._offsets().items()  # an earlier attempt may have succeeded unnoticed

    def _stage_properties(self, change: Change, offsets: Mapping[int, int]) -> None:
        """Stages the offsets and settings as properties, and removes the offsets that a rollback has undone."""
        stored = {f"{_OFFSET}{self.topic_id}.{partition}": str(offset) for partition, offset in offsets.items()}
        if undone := [key for key in self.iceberg.properties if key.startswith(_OFFSET) and key not in stored]:
            change.remove_properties(*undone)
        change.set_properties(stored | self._settings)

    def _remove(self, change: Change, keys: pa.Array, summary: Mapping[str, str]) -> None:
        """Rewrites the files with these keys. pyiceberg's `delete` is slow for many keys."""
        columns = self._column("partition"), self._column("raw_key")
        old = []
        new = []
        for task in change.files():
            is_changed = pc.is_in(self._keys(change.read([task], *columns)), keys)
            if pc.any(is_changed).as_py():
                old.append(task)
                new += change.write(change.read([task]).filter(pc.invert(is_changed)))
        if old:
            change.replace(old, new, summary, same_rows=False)

    def _keys(self, rows: pa.Table) -> pa.ChunkedArray:
        """Returns the partition and the key of each row, joined as bytes.

        As for compaction, a key is its bytes within one partition. Records of two partitions have no order.
        """
        partitions = rows[self._column("partition")].cast(pa.string()).cast(pa.binary())
        return pc.binary_join_element_wise(partitions, rows[self._column("raw_key")].cast(pa.binary()), b":")

    def _column(self, name: str) -> str:
        return self._prefix + name

    def _summary(self, offsets: Mapping[int, int]) -> dict[str, str]:
        return {OFFSETS: json.dumps(offsets, separators=(",", ":"))}

    def has_fields(self) -> bool:
        """Returns True if the table has columns for the fields of values."""
        return not all(name.startswith(self._prefix) for name in self.iceberg.schema().as_arrow().names)

    def maintain(self) -> None:
        """Merges small files, expires snapshots and deletes unused files, after every 20 snapshots."""
        self._upkeep.run_if_due()
