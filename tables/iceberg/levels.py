"""Relates the fields of a schema's versions to the columns of a table, one struct at a time."""

from collections.abc import Callable, Collection, Hashable
from dataclasses import dataclass, replace

import pyarrow as pa

from ..sources import source_of
from ..versions import Column
from ..writers import Writer
from .columns import fitted, struct_in

type Path = tuple[str, ...]
"""Iceberg's names on the way to a column, with "element" for a list and "value" for a map."""


@dataclass(frozen=True)
class Level:
    """The top of a table, or a struct within it."""

    struct: Column
    columns: list[pa.Field]
    followed: Collection[Writer] | None
    """The versions that the table has followed so far, or None if it does not say."""
    column_named: Callable[[str], pa.Field]
    """Returns the name and the source that a field of this name has in the table."""
    path: Path = ()

    @property
    def fields(self) -> list[Column]:
        return self.struct.children

    def within(self, field: Column, column: pa.Field) -> Level | None:
        """Returns the struct that a field and its column both have, perhaps in lists and maps."""
        steps, columns = struct_in(column.type)
        field_steps, fields = struct_in(field.field().type)
        if not (columns and fields and steps == field_steps):
            return None
        for _ in steps:
            field = field.children[-1]
        path = (*self.path, column.name, *steps)
        return replace(self, struct=field, columns=columns, column_named=_plain_column, path=path)

    def columns_of(self, name: str) -> list[pa.Field]:
        """Returns the columns for the field of this name."""
        source = source_of(self.column_named(name))
        return [column for column in self.columns if source_of(column) == source]

    def former_columns(self, field: Column) -> list[pa.Field]:
        """Returns the columns for the field's earlier names, unless another field has such a name now."""
        names = dict.fromkeys([*reversed(field.sources.values()), *field.aliases])
        current_names = {other.name for other in self.fields}
        return [column for name in names if name not in current_names for column in self.columns_of(name)]

    def holding(self, name: str, values: pa.Array) -> list[pa.Field]:
        """Returns the column that these values of a field go into, if there is one."""
        placed = self.placed(name, values)
        return [column for column in self.columns if column.name in placed.column_names]

    def placed(self, name: str, values: pa.Array) -> pa.Table:
        """Returns values of a field as `fitted` does.

        :raises pa.ArrowInvalid: Iceberg cannot store them
        """
        field = self.column_named(name).with_type(values.type)
        return fitted(pa.table([values], pa.schema([field])), pa.schema(self.columns))

    def has_followed(self, key: Hashable) -> bool:
        """Returns True if the table is known to have followed the version with this key."""
        while not isinstance(key, Writer):  # the key of a union's branch begins with that of its version
            assert isinstance(key, tuple)
            key = key[0]
        return self.followed is not None and key in self.followed

    def followed_name(self, field: Column) -> str | None:
        """Returns the field's last name in the versions that the table has followed, or None if they lack it."""
        return next((name for key, name in reversed(field.sources.items()) if self.has_followed(key)), None)


def _plain_column(name: str) -> pa.Field:
    return pa.field(name, pa.null())
