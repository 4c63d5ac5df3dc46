"""The table of an upsert, which has the last record of each key.

A commit adds the new rows, and position deletes for those that they replace. The upkeep later rewrites the files.
"""

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, override

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.table import FileScanTask

from ..changes.differences import Differences
from ..changes.facts import (
    check_overwritten,
    check_truncates,
    last_of_each_key,
    new_facts,
    offset_for_each,
    overwritten,
    surviving,
)
from ..changes.placeholders import filled, may_have_placeholders, placeholders_in, warn_of_lost
from ..changes.snapshots import Decision, Place, Replaced, Snapshots, is_left_behind
from ..column_warnings import ColumnWarnings
from . import SinkError
from .change import Change, commit
from .columns import arrow_columns, conformed, fitted, lacks_required, wider_columns
from .table import SinkTable, Staged, TableSettings

logger = logging.getLogger(__name__)

_SOURCE_COLUMNS: Final = {
    "source": "upsert_source",
    "lsn": "lsn",
    "binlog": "upsert_binlog",
    "server_id": "upsert_server_id",
}
"""A table gets each of these columns with the first record that has its fact."""
_FACT_COLUMNS: Final = {
    "key": "upsert_key",
    "partition": "partition",
    "offset": "offset",
    "time_ms": "timestamp",
    **_SOURCE_COLUMNS,
}
"""The sink's own columns that store facts, by the names of those."""
_SNAPSHOTS: Final = "klamm.database-snapshots"
"""A property: what the committed records have shown about Debezium's snapshots."""


class _Stored(NamedTuple):
    """Some rows of one data file."""

    task: FileScanTask
    positions: pa.Array
    facts: pa.Table


class UpsertTable(SinkTable):
    """A `SinkTable` that keeps the last record of each key.

    The records of a key can be in several partitions, and an older one may come in a later commit. So recent deletes
    and truncates are kept in a second table. It also has the large values of rows whose key has changed.

    :param deleted_keys: returns that table. If there is none yet, it creates one if told to, and else returns None.
    """

    mode = "upsert"

    def __init__(
        self, catalog: Catalog, name: str, settings: TableSettings, deleted_keys: Callable[[bool], SinkTable | None]
    ) -> None:
        super().__init__(catalog, name, settings)
        self._deleted_keys = deleted_keys
        self._warnings = ColumnWarnings(settings.topic)
        self.differences = Differences(self._warnings, are_accepted=settings.accepts_differences, error=SinkError)
        self.lost_values = 0
        """How many placeholders in its commits have become null."""
        if "klamm.mode" not in self.properties and not self.is_empty():
            raise SinkError(f"{self.name} has rows whose keys an upsert cannot know; begin with an empty table")

    def upsert(
        self,
        rows: pa.Table,
        facts: pa.Table,
        begun: Mapping[int, int],
        reached: Mapping[int, int],
        *,
        partition_count: int,
        properties: Mapping[str, str] | None = None,
    ) -> bool:
        """Applies changes, and otherwise works as `commit` does."""
        rows = rows.append_column(f"{self.prefix}upsert_key", facts["key"].cast(pa.binary()))
        for fact, name in _SOURCE_COLUMNS.items():
            if facts[fact].null_count < len(facts):
                rows = rows.append_column(self.own_name(name), facts[fact])
        plan: _Plan | None = None

        def stage(change: Change, offsets: Mapping[int, int]) -> Staged:
            nonlocal plan
            placed = change.with_columns_for(rows, self.own_names)
            plan = _Plan(self, change, placed, facts, self._deleted_keys(False), offsets)
            plan.check_differences()
            deletes = plan.deletes_to_keep(keeps_all=partition_count > 1)
            if len(deletes) and (deleted_keys := self._deleted_keys(True)):  # first, so that a crash cannot lose them
                deleted_keys.commit(deletes, {}, {})
            self._observe_snapshots(change, facts)
            new_rows = plan.new_rows()
            return Staged(change.write(new_rows) + change.write_deletes(plan.replaced_positions()), new_rows.nbytes)

        is_committed = self._commit(stage if len(rows) else None, begun, reached, properties or {})
        if is_committed and plan is not None:
            self.lost_values += plan.lost_counts.total()
            warn_of_lost(plan.lost_counts, self.name)
        return is_committed

    def _observe_snapshots(self, change: Change, facts: pa.Table) -> None:
        has_events = facts["mark"].null_count < len(facts)
        if has_events or _SNAPSHOTS in self.properties:
            snapshots = self._snapshots()
            if not snapshots.observe(facts):
                self._warnings.warn_of_second_snapshot()
            change.set_properties({_SNAPSHOTS: snapshots.dump()})

    def _snapshots(self) -> Snapshots:
        return Snapshots(self.properties.get(_SNAPSHOTS))

    def undecided_starts(self) -> list[Place]:
        """Returns the starts of Debezium's snapshots that wait for `decide_snapshots`."""
        return self._snapshots().undecided_starts()

    def decide_snapshots(self, ends: Mapping[int, int]) -> None:
        """Removes the rows that an interrupted snapshot of Debezium has left behind, or warns if that is in doubt.

        :param ends: the end offsets of all partitions at one moment. The table must have reached them.
        """
        decision = Decision([], is_in_doubt=False)
        positions: list[tuple[FileScanTask, pa.Array]] = []

        def stage(change: Change, _: Mapping[int, int]) -> Staged:
            nonlocal decision, positions
            snapshots = self._snapshots()
            decision = snapshots.decide(ends)
            positions = self._left_behind(change, decision.replaced)
            change.set_properties({_SNAPSHOTS: snapshots.dump()})
            return Staged(change.write_deletes(positions), 0)

        self._commit(stage, {}, {}, {})
        if count := sum(len(numbers) for _, numbers in positions):
            logger.info("Removed %d rows of an interrupted snapshot from %s", count, self.name)
        if decision.is_in_doubt:
            self._warnings.warn_of_second_snapshot()

    def _left_behind(self, change: Change, replaced: list[Replaced]) -> list[tuple[FileScanTask, pa.Array]]:
        tasks = change.files() if replaced else []
        deleted_positions = change.deleted_positions(tasks)
        positions = []
        for task in tasks:
            facts = _facts_of(self, change.read_by_position(task, *_fact_names(self, self.columns())))
            positions.append((task, _live(is_left_behind(facts, replaced), deleted_positions[task.file.file_path])))
        return positions

    @override
    def follow_restore(self) -> None:
        """Also forgets the lost deletes, which would seem to be later than new records with lower offsets."""
        if deleted_keys := self._deleted_keys(False):
            commit(deleted_keys.iceberg, self._forget_lost_deletes)
        super().follow_restore()

    def _forget_lost_deletes(self, change: Change) -> bool:
        offsets = self.offsets()
        if not self.has_new_restore():  # another sink was faster, and may already have added new deletes
            return False
        tasks = change.files()
        if not tasks:
            return False
        columns = arrow_columns(change.table_metadata.schema())
        files = []
        for task in tasks:
            deletes = conformed(change.read([task]), columns)
            files += change.write(deletes.filter(_is_committed(deletes, self, offsets)))
        change.snapshot(files, [task.file for task in tasks], self._summary({}))
        return True

    def widen_for(self, rows: pa.Table) -> None:
        """Rewrites the table if a field of these rows has a wider type than Iceberg can give its column."""
        if wider_columns(rows, self.columns()):
            try:
                commit(self.iceberg, lambda change: self._widen(change, rows))
            except pa.ArrowInvalid as error:
                logger.warning("A field continues in a new column, because the old values would change: %s", error)

    def _widen(self, change: Change, rows: pa.Table) -> bool:
        wider_types = wider_columns(rows, self.columns())
        wider_types = {name: kind for name, kind in wider_types.items() if change.can_replace_column(name)}
        if not wider_types:
            return False
        logger.info("Rewriting %s, because %s has a wider type", self.name, " and ".join(wider_types))
        reader = Change(self.iceberg)
        tasks = reader.files()
        for name, kind in wider_types.items():
            change.replace_column(name, kind)
        columns = arrow_columns(change.table_metadata.schema())
        rewritten = {task.file: change.write(conformed(reader.read([task]), columns)) for task in tasks}
        self.stage_rewrite(change, tasks, rewritten)
        return True


def _is_committed(deletes: pa.Table, table: SinkTable, offsets: Mapping[int, int]) -> pa.Array:
    """Returns true for each row of the table of deleted keys that is before these offsets of the main table."""
    return pc.less(deletes[table.own_name("offset")], offset_for_each(deletes[table.own_name("partition")], offsets))


def _fact_names(table: SinkTable, columns: pa.Schema) -> list[str]:
    return [name for name in map(table.own_name, _FACT_COLUMNS.values()) if name in columns.names]


def _facts_of(table: SinkTable, rows: pa.Table, **more: Any) -> pa.Table:
    names = {fact: table.own_name(name) for fact, name in _FACT_COLUMNS.items()}
    columns = {fact: rows[name] for fact, name in names.items() if name in rows.column_names}
    return new_facts(len(rows), **columns, **more)


def _live(is_wanted: pa.Array, deleted_positions: pa.Array) -> pa.Array:
    """Returns the positions of the wanted rows of a file, without those that are already deleted."""
    positions = pc.indices_nonzero(is_wanted).cast(pa.int64())
    return positions.filter(pc.invert(pc.is_in(positions, deleted_positions)))


class _Plan:
    """What one commit does to the table as it is now.

    All its tables have the stored rows of the changed keys first, then the earlier deletes, and then the changes.
    """

    def __init__(
        self,
        table: UpsertTable,
        change: Change,
        rows: pa.Table,
        facts: pa.Table,
        deleted_keys: SinkTable | None,
        offsets: Mapping[int, int],
    ) -> None:
        self._table = table
        self._prefix = table.prefix
        self._change = change
        self._rows = rows
        self._new_facts = facts
        self._offsets = offsets
        self._large_names = [
            field.name for field in table.value_columns(rows.schema) if may_have_placeholders(field.type)
        ]
        self.lost_counts: Counter[str] = Counter()

        keys = pa.chunked_array([*facts["key"].chunks, *facts["old_key"].chunks]).drop_null().unique()
        self._stored = self._read_stored(None if pc.any(facts["is_truncate"]).as_py() else keys)
        self._earlier_deletes = self._read_deletes(deleted_keys, keys)
        earlier_facts = [*(stored.facts for stored in self._stored), self._facts_of_deletes(self._earlier_deletes)]
        self._first_new = sum(map(len, earlier_facts))
        self._facts = pa.concat_tables([*earlier_facts, facts])
        self._surviving = surviving(self._facts)
        self._fill()

    def new_rows(self) -> pa.Table:
        """Returns the rows to add."""
        rows = self._rows.take(self._among_new(self._surviving))
        if not self.lost_counts:
            return rows
        is_incomplete = lacks_required(rows, self._change.table_metadata.schema())
        if is_incomplete.true_count:
            logger.warning("%d rows are left out, because a required value is lost", is_incomplete.true_count)
        return rows.filter(pc.invert(is_incomplete))

    def check_differences(self) -> None:
        """Reports the rows that the table would lack, or should not have, after this commit."""
        table = self._table
        check_truncates(self._facts, self._surviving, table.name, table.differences)
        check_overwritten(overwritten(self._facts), self._facts, table.name, table.differences)

    def replaced_positions(self) -> list[tuple[FileScanTask, pa.Array]]:
        """Returns the rows to delete."""
        is_replaced = pc.invert(pc.is_in(pa.arange(0, self._first_new), self._surviving))
        positions = []
        start = 0
        for stored in self._stored:
            positions.append((stored.task, stored.positions.filter(is_replaced.slice(start, len(stored.positions)))))
            start += len(stored.positions)
        return positions

    def deletes_to_keep(self, *, keeps_all: bool) -> pa.Table:
        """Returns the rows for the table of deleted keys. With one partition, it needs only the changes of keys."""
        facts = self._new_facts
        is_kept = facts["has_new_key"]
        if keeps_all:
            is_last = pc.is_in(pa.arange(0, len(facts)), self._among_new(last_of_each_key(self._facts)))
            is_kept = pc.or_(is_kept, pc.or_(facts["is_truncate"], pc.and_(facts["is_delete"], is_last)))
        has_new_key = facts["has_new_key"].filter(is_kept)
        large_names = self._large_names if pc.any(has_new_key).as_py() else []
        deletes = self._rows.select([*_fact_names(self._table, self._rows.schema), *large_names]).filter(is_kept)
        return deletes.append_column(f"{self._prefix}has_new_key", has_new_key)

    def _among_new(self, row_numbers: pa.Array) -> pa.Array:
        return pc.subtract(row_numbers.filter(pc.greater_equal(row_numbers, self._first_new)), self._first_new)

    def _read_stored(self, keys: pa.Array | None) -> list[_Stored]:
        """Returns the table's rows with these keys, or with any key for None."""
        id_column = f"{self._prefix}upsert_key"
        tasks = self._change.files() if keys is None else self._change.files_for_keys(id_column, keys)
        deleted_positions = self._change.deleted_positions(tasks)
        stored = []
        for task in tasks:
            rows = self._change.read_by_position(task, *_fact_names(self._table, self._rows.schema))
            ids = rows[id_column]
            is_wanted = ids.is_valid() if keys is None else pc.is_in(ids, keys.cast(ids.type))
            positions = _live(is_wanted, deleted_positions[task.file.file_path])
            if len(positions):
                stored.append(_Stored(task, positions, self._facts_of_stored(rows.take(positions))))
        return stored

    def _facts_of_stored(self, rows: pa.Table) -> pa.Table:
        """Returns facts that put these rows before all new records of their partitions.

        The row of a record that a restore has lost can have a higher offset than those. It gets the table's offset
        here, which is enough because the stored rows come first.
        """
        facts = _facts_of(self._table, rows)
        offsets = pc.min_element_wise(facts["offset"], offset_for_each(facts["partition"], self._offsets))
        return facts.set_column(facts.schema.get_field_index("offset"), "offset", offsets)

    def _read_deletes(self, deleted_keys: SinkTable | None, keys: pa.Array) -> pa.Table:
        """Returns the committed deletes of these keys, and the truncates, which have no key."""
        columns = self._rows.schema.append(pa.field(f"{self._prefix}has_new_key", pa.bool_()))
        if deleted_keys is None:
            return columns.empty_table()
        reader = Change(deleted_keys.iceberg.refresh())
        tables = [columns.empty_table()]
        for task in reader.files_for_keys(f"{self._prefix}upsert_key", keys):
            deletes = conformed(reader.read([task]), deleted_keys.columns())
            ids = deletes[f"{self._prefix}upsert_key"]
            is_committed = _is_committed(deletes, self._table, self._offsets)
            is_wanted = pc.and_(is_committed, pc.or_(ids.is_null(), pc.is_in(ids, keys.cast(ids.type))))
            tables.append(conformed(fitted(deletes.filter(is_wanted), columns), columns))
        return pa.concat_tables(tables)

    def _facts_of_deletes(self, deletes: pa.Table) -> pa.Table:
        ids = deletes[f"{self._prefix}upsert_key"]
        has_new_key = deletes[f"{self._prefix}has_new_key"]
        return _facts_of(
            self._table, deletes, is_delete=ids.is_valid(), is_truncate=ids.is_null(), has_new_key=has_new_key
        )

    def _fill(self) -> None:
        """Replaces the placeholders, and gives each delete of a changed key the large values of its row."""
        missing = placeholders_in(self._rows, self._large_names)
        has_new_key = self._new_facts["has_new_key"].combine_chunks()
        if has_new_key.true_count:
            missing = {name: pc.or_(missing.get(name, False), has_new_key) for name in self._large_names}
        if not missing:
            return

        columns = self._rows.select(missing).schema
        tables = [
            *(self._change.read_by_position(stored.task, *missing).take(stored.positions) for stored in self._stored),
            self._earlier_deletes,
            self._rows,
        ]
        values = pa.concat_tables([conformed(table, columns) for table in tables])
        is_there = pa.repeat(False, self._first_new)
        missing = {name: pa.concat_arrays([is_there, mask]) for name, mask in missing.items()}
        values, self.lost_counts = filled(values, self._facts, missing, self._surviving)

        for name in missing:
            index = self._rows.schema.get_field_index(name)
            self._rows = self._rows.set_column(index, self._rows.field(name), values[name][self._first_new :])
