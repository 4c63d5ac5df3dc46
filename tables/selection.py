"""Chooses the columns that a user has named."""

from collections.abc import Iterable, Sequence

import pyarrow as pa

from .sources import source_of


def checked_names(names: Sequence[str]) -> list[str]:
    """Returns the argument `columns` without repetitions.

    :raises ValueError: it is not a list of names
    """
    if isinstance(names, str) or not names or not all(isinstance(name, str) and name for name in names):
        raise ValueError('columns must be a list of at least one name, such as ["id", "price"]')
    return list(dict.fromkeys(names))


def columns_named(name: str, columns: Iterable[pa.Field]) -> list[pa.Field]:
    """Returns the column of this name, and those in which its field continues with another type."""
    return [column for column in columns if name in (column.name, source_of(column))]
