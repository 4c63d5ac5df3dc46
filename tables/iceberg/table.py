"""The Iceberg table of a sink. Rows and offsets are one commit, and the offsets in the table are the only truth.

They are in the table's properties, which survive other tools' expiry of snapshots. Each snapshot's summary repeats all
of them, because a rollback does not change properties.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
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
from .upkeep import ARROW_BYTES, OFFSETS, SNAPSHOTS_KEPT, Upkeep

_OFFSET: Final = "klamm.offset."
_PROPERTIES: Final = {
    "commit.manifest-merge.enabled": "true",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "20",
    SNAPSHOTS_KEPT: "100",
}


class SinkTable:
    """Opens the table `name`, or creates it. An offset is that of the next record that the table lacks."""

    def __init__(self, catalog: Catalog, name: str, topic: str, topic_id: str, *, upsert: bool, prefix: str = "_"):
        self._name, self._topic_id, self._upsert, self._prefix = name, topic_id, upsert, prefix
        self._settings = {
            "klamm.topic": topic,
            "klamm.topic-id": topic_id,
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
        kinds = {"partition": IntegerType(), "offset": LongType(), "timestamp": TimestamptzType()}
        fields = [NestedField(number, self._prefix + name, kinds[name]) for number, name in enumerate(kinds, 1)]
        days = [] if self._upsert else [PartitionField(3, 1000, DayTransform(), f"{self._prefix}timestamp_day")]
        if not catalog.namespace_exists(namespace := Catalog.namespace_from(self._name)):
            catalog.create_namespace_if_not_exists(namespace)
        return catalog.create_table_if_not_exists(
            self._name, Schema(*fields), partition_spec=PartitionSpec(*days), properties=_PROPERTIES
        )

    def offsets(self) -> dict[int, int]:
        """Reloads the table, and returns the offset of each partition.

        :raises SinkError: the table is from another topic or other settings, or its offsets are not known
        """
        self.iceberg.refresh()
        return self._offsets()

    def _offsets(self) -> dict[int, int]:
        metadata = self.iceberg.metadata
        for key, wanted in self._settings.items():
            if (found := metadata.properties.get(key, wanted)) != wanted:
                why = "the topic was deleted and created again, or is in another cluster: " * key.endswith("-id")
                raise SinkError(f"{why}{self._name} has {key}={found}, and this sink {wanted}; choose another table")
        oldest = 0
        for snapshot in ancestors_of(metadata.current_snapshot(), metadata):
            if snapshot.summary and snapshot.summary[OFFSETS]:
                return {int(partition): at for partition, at in json.loads(snapshot.summary[OFFSETS]).items()}
            oldest = snapshot.sequence_number
        if any(each.sequence_number > oldest and each.summary and each.summary[OFFSETS] for each in metadata.snapshots):
            raise SinkError(f"{self._name} was rolled back to a snapshot without offsets; choose one that a sink wrote")
        stored = {key: at for key, at in metadata.properties.items() if key.startswith(_OFFSET)}
        return {int(key.rpartition(".")[2]): int(at) for key, at in stored.items()}

    def commit(self, rows: pa.Table | None, begun: Mapping[int, int], reached: Mapping[int, int]) -> bool:
        """Adds rows, and moves the offsets of the partitions in `reached` there. It can be repeated after any error.

        Returns False, and changes nothing, if another writer has moved one of these offsets away from `begun`.
        For upserts, the rows need the column `_raw_key` without nulls, and those of a partition must be in order.
        """
        changed_keys = None
        if rows is not None and self._upsert:
            keys = pa.table({"key": self._keys(rows), "row": pa.arange(0, len(rows))})
            last = keys.group_by("key").aggregate([("row", "max")]).sort_by("row_max")
            changed_keys, rows = last["key"].combine_chunks(), rows.take(last["row_max"])
            rows = rows.filter(pc.invert(rows[self._column("deleted")])).drop_columns(self._column("deleted"))
        written: dict[object, list[Any]] = {}

        def prepare(change: Change) -> bool:
            before = self._offsets()
            if any(before.get(partition, 0) != begun.get(partition, 0) for partition in reached):
                return False
            after, files, size = {**before, **reached}, [], {}
            if rows is not None and len(rows):
                placed = fitted(rows, schema_to_pyarrow(self.iceberg.schema()))
                change.update_schema().union_by_name(placed.schema).commit()
                # Another attempt can use the same files, unless their columns have got other ids.
                layout = (change.table_metadata.schema().model_dump_json(), self.iceberg.metadata.default_spec_id)
                files = written[layout] = written.get(layout) or change.write(placed)
                size = {ARROW_BYTES: str(placed.nbytes)}
            if changed_keys is not None and self._column("raw_key") in self.iceberg.schema().column_names:
                self._remove(change, changed_keys, self._summary(before))
            change.add(files, self._summary(after) | size)
            stored = {f"{_OFFSET}{self._topic_id}.{partition}": str(at) for partition, at in after.items()}
            if undone := [key for key in self.iceberg.properties if key.startswith(_OFFSET) and key not in stored]:
                change.remove_properties(*undone)
            change.set_properties(stored | self._settings)
            return True

        return commit(self.iceberg, prepare) or reached.items() <= self._offsets().items()

    def _remove(self, change: Change, keys: pa.Array, summary: Mapping[str, str]) -> None:
        """Rewrites the files with these keys. pyiceberg's `delete` is slow for many keys."""
        columns = self._column("partition"), self._column("raw_key")
        old, new = [], []
        for task in change.files():
            is_changed = pc.is_in(self._keys(change.read([task], *columns)), keys)
            if pc.any(is_changed).as_py():
                old.append(task)
                new += change.write(change.read([task]).filter(pc.invert(is_changed)))
        if old:
            change.replace(old, new, summary, same_rows=False)

    def _keys(self, rows: pa.Table) -> pa.ChunkedArray:
        """As for compaction, a key is its bytes within one partition. Records of two partitions have no order."""
        partitions = rows[self._column("partition")].cast(pa.string()).cast(pa.binary())
        return pc.binary_join_element_wise(partitions, rows[self._column("raw_key")].cast(pa.binary()), b":")

    def _column(self, name: str) -> str:
        return self._prefix + name

    def _summary(self, offsets: Mapping[int, int]) -> dict[str, str]:
        return {OFFSETS: json.dumps(offsets, separators=(",", ":"))}

    def has_fields(self) -> bool:
        """True if the table has columns for the fields of values."""
        return not all(name.startswith(self._prefix) for name in self.iceberg.schema().as_arrow().names)

    def maintain(self) -> None:
        """Merges small files, expires snapshots and deletes unused files, after every 20 snapshots."""
        self._upkeep.run_if_due()
