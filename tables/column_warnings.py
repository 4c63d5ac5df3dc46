"""Tells the user of a scan or a sink when a column does not have all values of its field."""

import logging
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

import pyarrow as pa

from .formats.casts import type_suffix
from .formats.json_shape import FIELDS_MAX
from .formats.json_types import EXTRA, is_json_text
from .formats.json_values import parse
from .sources import source_of

logger = logging.getLogger(__name__)

_SPLIT: Final = (
    "The field %r of %s has several types, so no column has its name. Its values are in %s. Query them together. "
    "If a database has changed the type, a new snapshot into a new topic gives one column again."
)
_WITHOUT_FIELDS: Final = (
    "Some schemas of %s have no fields that can be columns. Their records are in the column 'value', "
    "and have null in the columns of the other schemas."
)
_ALTERED: Final = (
    "The column %r of %s %s. Rows that have not changed since may differ from the database in that column. "
    "If they do, take a new snapshot."
)
_MISSING: Final = (
    "The column %r of %s is no longer sent, so it is null in each row that changes. If it is a generated column of "
    "PostgreSQL, only snapshots have it, and another one does not help: compute it in your queries. If it was dropped "
    "or renamed, the other rows keep its old values until you take a new snapshot."
)
_LOST_TIMES: Final = (
    "Some values of %r in %s have become null, because they are negative or more than 24 hours, which no time of day "
    "is. Store such durations as numbers in the database."
)
_SECOND_SNAPSHOT: Final = (
    "Debezium has begun a snapshot although %s already had records. It may be a partial one, so their rows stay in the "
    "copy, even those that were deleted while Debezium was not streaming. If there may be any, take a new snapshot "
    "into a new topic."
)
_IN_EXTRA: Final = "Some values of %s have no column, and are in _extra as JSON text. The first is in the field %r. %s"
_EXTRA_ADVICE: Final = "A schema can give them columns, and so can a larger sample_size in a scan."
_LIMIT_ADVICE: Final = f"There are too many fields to infer (at most {FIELDS_MAX} in all), so pass a schema."


class ColumnWarnings:
    """Logs each warning about a topic once."""

    def __init__(self, topic: str) -> None:
        self.topic = topic
        self._logged: set[tuple[str, ...]] = set()

    def check_types(self, columns: Iterable[pa.Field], outer: str = "") -> None:
        """Warns of each field, at any depth, that has several columns. A column may be given more than once."""
        by_source: dict[str, list[pa.Field]] = defaultdict(list)
        for column in columns:
            by_source[source_of(column)].append(column)
        for source, siblings in by_source.items():
            names = sorted({outer + _split_name(column) for column in siblings})
            if len({column.name for column in siblings}) > 1:
                self.warn(_SPLIT, outer + source, self.topic, " and ".join(map(repr, names)))
            self.check_types([inner for column in siblings for inner in _fields_in(column.type)], f"{outer}{source}.")

    def check_extra(self, rows: pa.Table | pa.RecordBatch, *, is_limited: bool) -> None:
        """Warns if a row has a value in `_extra`.

        :param is_limited: some fields of plain JSON are beyond the limits
        """
        advice = _LIMIT_ADVICE if is_limited else _EXTRA_ADVICE
        if EXTRA.name not in rows.column_names or not is_json_text(rows.field(EXTRA.name)):
            return
        extras = rows[EXTRA.name].drop_null()
        if len(extras) and self._is_first(_IN_EXTRA, advice):
            members = parse(extras[0].as_py().encode())
            if isinstance(members, dict) and members:  # a schema can have a field of this name too
                logger.warning(_IN_EXTRA, self.topic, next(iter(members))[:100], advice)

    def warn_of_values_without_fields(self) -> None:
        """Warns that the columns of some schemas' fields lack the records of others."""
        self.warn(_WITHOUT_FIELDS, self.topic)

    def warn_of_altered(self, names: Iterable[str], change: str) -> None:
        """Warns of columns that a database has altered. `change` says how, as in "was added"."""
        for name in sorted(names):
            self.warn(_ALTERED, name, self.topic, change)

    def warn_of_missing(self, names: Iterable[str]) -> None:
        """Warns of columns that earlier events had. The events do not say whether they are generated or gone."""
        for name in sorted(names):
            self.warn(_MISSING, name, self.topic)

    def warn_of_second_snapshot(self) -> None:
        """Warns that the copy may have rows that the database has deleted."""
        self.warn(_SECOND_SNAPSHOT, self.topic)

    def warn_of_lost_times(self, names: Iterable[str]) -> None:
        """Warns of the columns in which times have become null."""
        for name in names:
            self.warn(_LOST_TIMES, name, self.topic)

    def warn(self, message: str, *arguments: str) -> None:
        """Logs a warning, unless it was logged with these arguments before."""
        if self._is_first(message, *arguments):
            logger.warning(message, *arguments)

    def _is_first(self, *warning: str) -> bool:
        is_first = warning not in self._logged
        self._logged.add(warning)
        return is_first


def _split_name(column: pa.Field) -> str:
    """Returns the name of a column once its field has several. A table's column loses that name in the next commit."""
    return str(column.name + type_suffix(column.type) if column.name == source_of(column) else column.name)


def _fields_in(arrow_type: pa.DataType) -> list[pa.Field]:
    """Returns the fields of a struct, which may be within lists and maps."""
    if pa.types.is_struct(arrow_type):
        return list(arrow_type)
    return _fields_in(arrow_type.field(0).type) if arrow_type.num_fields else []
