"""The table of a sink, and the two that it gets beside it when they are needed."""

import logging
from collections.abc import Mapping
from typing import Final

from pyiceberg.catalog import Catalog

from .rows import Rows
from .table import SinkTable, TableSettings
from .upsert import UpsertTable

logger = logging.getLogger(__name__)

_ERRORS: Final = "_errors"
_DELETED_KEYS: Final = "_deleted_keys"


class SinkTables:
    """Opens the table `name`, or creates it."""

    def __init__(self, catalog: Catalog, name: str, settings: TableSettings, *, upsert: bool) -> None:
        self._catalog = catalog
        self._name = name
        self._lost_times = 0
        self._beside: dict[str, SinkTable] = {}
        self.main: SinkTable
        if upsert:
            self.main = UpsertTable(catalog, name, settings, self._deleted_keys)
        else:  # only an upsert unwraps, so the option may change
            self.main = SinkTable(catalog, name, settings._replace(unwrap=True))
        self._settings_beside = settings._replace(
            unwrap=True, raw=False, keeps_reserved_names=self.main.keeps_reserved_names
        )

    def commit(
        self, rows: Rows | None, begun: Mapping[int, int], reached: Mapping[int, int], *, partition_count: int
    ) -> bool:
        """Stores the rejected records, and then commits the others as `SinkTable.commit` does."""
        if rows is None:
            return self.main.commit(None, begun, reached)
        if len(rows.rejected):
            self._table_beside(_ERRORS).commit(rows.rejected, {}, {})
        if isinstance(self.main, UpsertTable):
            is_committed = self.main.upsert(
                rows.rows, rows.facts, begun, reached, partition_count=partition_count, properties=rows.properties
            )
        else:
            is_committed = self.main.commit(rows.rows, begun, reached, rows.properties)
        if is_committed:
            self._lost_times += rows.lost_count
            if rows.bad_count:
                self._warn_of_bad_records(rows)
        return is_committed

    def _warn_of_bad_records(self, rows: Rows) -> None:
        if len(rows.rejected):
            table_name = self._name + _ERRORS
            records = rows.rejected
        else:
            table_name = self._name
            records = rows.rows
        columns = [self.main.own_name(name) for name in ("partition", "offset", "error")]
        (first,) = records.select(columns).drop_null()[:1].to_pylist()
        logger.warning(
            "%d records are bad. The first in %s is from partition %d, offset %d: %.500r",
            rows.bad_count,
            table_name,
            *first.values(),
        )

    def take_lost_values(self) -> int:
        """Returns how many placeholders and times have become null since the last call."""
        count = self._lost_times
        self._lost_times = 0
        if isinstance(self.main, UpsertTable):
            count += self.main.lost_values
            self.main.lost_values = 0
        return count

    def maintain(self) -> bool:
        """Does the upkeep of each table for which it is due. Returns True if it was for the main table."""
        was_due = self.main.maintain()
        if was_due and isinstance(self.main, UpsertTable):
            self._deleted_keys(create=False)  # opens it, so that its snapshots expire even if no key is deleted now
        for table in self._beside.values():
            table.maintain()
        return was_due

    def forget_deleted_keys(self, before_ms: int) -> None:
        """Forgets the deletes before a time. The table must have all records up to then."""
        if deleted_keys := self._deleted_keys(create=False):
            deleted_keys.remove_files_before(before_ms)

    def _deleted_keys(self, create: bool) -> SinkTable | None:
        exists = _DELETED_KEYS in self._beside or self._catalog.table_exists(self._name + _DELETED_KEYS)
        return self._table_beside(_DELETED_KEYS) if create or exists else None

    def _table_beside(self, suffix: str) -> SinkTable:
        if suffix not in self._beside:
            self._beside[suffix] = SinkTable(self._catalog, self._name + suffix, self._settings_beside)
        return self._beside[suffix]
