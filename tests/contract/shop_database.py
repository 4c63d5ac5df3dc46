"""A PostgreSQL database whose tables change at random, for test_debezium.py. A seed repeats all its statements."""

import json
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final

from contract.shop_columns import (
    COMPOSITE_KEY,
    INTEGER_KEY,
    LARGE_COLUMNS,
    LARGE_COUNT,
    PRICE,
    VALUE_COLUMNS,
    WIDER_PRICE,
    Column,
    Repetition,
)
from harness.postgres import Postgres

DATABASE: Final = "shop"
KEYS: Final = {"orders": INTEGER_KEY, "carts": INTEGER_KEY, "bookings": COMPOSITE_KEY}
"""The primary key of each table. Their other columns are the same."""
FIRST_ROWS: Final = 15
CHANGES_PER_TRANSACTION: Final = 4
"""In each table."""

type Row = dict[str, Any]
type Expressions = Mapping[str, str]
"""SQL expressions by the names of their columns."""


class Table:
    """Writes the statements for one table, and remembers which keys it has."""

    def __init__(self, name: str, chance: Random) -> None:
        self._name = name
        self._chance = chance
        self._key_columns = KEYS[name]
        self._value_columns = list(VALUE_COLUMNS)
        self._keys: list[Expressions] = []
        """Of the rows that random changes may choose. The special rows and the large row are not among them."""
        self._former_keys: list[Expressions] = []
        self._large_row_key: Expressions = {}

    def create(self) -> list[str]:
        definitions = ", ".join(f"{column.name} {column.definition}" for column in self.columns())
        key_names = ", ".join(column.name for column in self._key_columns)
        # Otherwise PostgreSQL would compress the repetitions, and keep them in the row.
        storage = ", ".join(f"alter {column.name} set storage external" for column in LARGE_COLUMNS)
        return [
            f"create table {self._name} ({definitions}, primary key ({key_names}))",
            f"alter table {self._name} {storage}",
            *self._fill(),
        ]

    def truncate(self) -> list[str]:
        """Empties the table and fills it again, partly with keys that it had before."""
        self._former_keys += self._keys
        self._keys = []
        return [f"truncate {self._name}", *self._fill()]

    def widen(self) -> list[str]:
        """Gives `id` and `price` wider types, and adds a row that needs them."""
        self._value_columns[self._value_columns.index(PRICE)] = WIDER_PRICE
        key = {"id": str(2**40)}
        self._keys.append(key)
        return [
            f"alter table {self._name} alter id type bigint, alter price type {WIDER_PRICE.definition}",
            self._insert(key, {"price": "12345678.9012"}),
        ]

    def insert_special_rows(self) -> list[str]:
        """Adds rows with the special values of all columns. They are never changed."""
        statements = []
        for index in range(max(len(column.special_values) for column in self._value_columns)):
            columns = [column for column in self._value_columns if index < len(column.special_values)]
            values = {column.name: column.special_values[index] for column in columns}
            statements.append(self._insert(self._unused_key(), values))
        return statements

    def change_large_row(self) -> str:
        """Changes the key or a small value. Only the row's first record has its large values."""
        old_key = self._large_row_key
        if self._chance.random() < 0.5:
            return self._update(old_key, {"quantity": str(self._chance.randrange(100))})
        self._large_row_key = self._unused_key()
        return self._update(old_key, self._large_row_key)

    def change_random_row(self) -> str:
        if not self._keys:
            return self.insert_random_row()
        changes = [self.insert_random_row, self._update_values, self._update_key, self._delete]
        [change] = self._chance.choices(changes, weights=[3, 5, 2, 2])
        return change()

    def insert_random_row(self) -> str:
        key = self._unused_key()
        self._keys.append(key)
        return self._insert(key, {})

    def columns(self) -> list[Column]:
        return [*self._key_columns, *self._value_columns]

    def _fill(self) -> list[str]:
        large_values = {}
        for column in LARGE_COLUMNS:
            assert isinstance(column.random_sql, Repetition)
            large_values[column.name] = column.random_sql.sql(self._chance, LARGE_COUNT)
        self._large_row_key = self._unused_key()
        large_row = self._insert(self._large_row_key, large_values)
        return [large_row, *(self.insert_random_row() for _ in range(FIRST_ROWS))]

    def _update_values(self) -> str:
        columns = self._chance.sample(self._value_columns, self._chance.randint(1, 4))
        return self._update(self._chance.choice(self._keys), self._random_values(columns))

    def _update_key(self) -> str:
        new_key = self._unused_key()
        old_key = self._remove_random_key()
        self._keys.append(new_key)
        return self._update(old_key, new_key)

    def _delete(self) -> str:
        return f"delete from {self._name} where {_equations(self._remove_random_key(), ' and ')}"

    def _insert(self, key: Expressions, chosen_values: Expressions) -> str:
        row = {**key, **self._random_values(self._value_columns), **chosen_values}
        return f"insert into {self._name} ({', '.join(row)}) values ({', '.join(row.values())})"

    def _update(self, key: Expressions, values: Expressions) -> str:
        return f"update {self._name} set {_equations(values, ', ')} where {_equations(key, ' and ')}"

    def _random_values(self, columns: Sequence[Column]) -> Expressions:
        return {column.name: self._random_value(column) for column in columns}

    def _random_value(self, column: Column) -> str:
        if self._chance.random() < 0.15:
            return self._chance.choice(["null", *column.special_values])
        return column.random_sql(self._chance)

    def _unused_key(self) -> Expressions:
        """Often returns the key of a deleted row, because the order of that key's records then matters."""
        if self._former_keys and self._chance.random() < 0.3:
            return self._former_keys.pop(self._chance.randrange(len(self._former_keys)))
        return {column.name: column.random_sql(self._chance) for column in self._key_columns}

    def _remove_random_key(self) -> Expressions:
        key = self._keys.pop(self._chance.randrange(len(self._keys)))
        self._former_keys.append(key)
        return key


class Shop:
    """Creates the database with its first rows. Each method that changes it is one transaction."""

    def __init__(self, server: Postgres, chance: Random) -> None:
        self._server = server
        self._tables = {name: Table(name, chance) for name in KEYS}
        server.create_database(DATABASE)
        self._execute(["create type size as enum ('small', 'large')"])
        for table in self._tables.values():
            self._execute(table.create())

    def insert_special_rows(self) -> None:
        statements = []
        for table in self._tables.values():
            statements += table.insert_special_rows()
        self._execute(statements)

    def change(self) -> None:
        """Makes some random changes to every table."""
        statements = []
        for table in self._tables.values():
            statements.append(table.change_large_row())
            statements += [table.change_random_row() for _ in range(CHANGES_PER_TRANSACTION)]
        self._execute(statements)

    def truncate(self, name: str) -> None:
        self._execute(self._tables[name].truncate())

    def widen(self, name: str) -> None:
        self._execute(self._tables[name].widen())

    def mark_log(self) -> int:
        """Adds one row to `orders`, and returns a position in the log that only this last change has reached."""
        [[lsn]] = self._server.query(DATABASE, "select pg_current_wal_insert_lsn() - '0/0'")
        self._execute([self._tables["orders"].insert_random_row()])
        return int(lsn)

    def rows(self, name: str) -> list[Row]:
        """Returns the rows of a table, with the values that a reader of its topic must get."""
        columns = self._tables[name].columns()
        texts = ", ".join(f"({column.selected.format(column.name)})::text" for column in columns)
        # As JSON, because psql's CSV does not let Python tell NULL from an empty text.
        lines = self._server.query(DATABASE, f"select json_build_array({texts}) from {name}")
        return [_parse_row(columns, json.loads(line)) for [line] in lines]

    def _execute(self, statements: Sequence[str]) -> None:
        self._server.query(DATABASE, ";\n".join(statements))


def _equations(expressions: Expressions, separator: str) -> str:
    return separator.join(f"{name} = {expression}" for name, expression in expressions.items())


def _parse_row(columns: Sequence[Column], texts: Sequence[str | None]) -> Row:
    row = {}
    for column, text in zip(columns, texts, strict=True):
        row[column.name] = None if text is None else column.parse(text)
    return row
