"""The tables on which test_change_data_guide.py follows the guide, and what an application does to them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

WHOLE_ROWS: Final = "*"
"""Stands in place of a column if a copy has other rows than its table."""

PREPARATION: Final = """
    create role postgres login superuser;
    create extension vector;
    create type size as enum ('small', 'large');
    create type address as (street text, number integer);
    create domain positive as integer check (value > 0);
    create domain scores as integer[];
"""
_LARGE_TEXT: Final = "(select string_agg(md5(n::text), '') from generate_series(1, 400) as n)"
"""It cannot be compressed, so PostgreSQL stores it outside its row."""


@dataclass(frozen=True)
class Table:
    """A table whose rows have different values in the column `id`. `{0}` in a statement stands for its name."""

    name: str
    creation: str
    changes: str
    """They run after the snapshot."""
    risks: frozenset[str] = frozenset()
    """What the guide's query must find."""
    losses: frozenset[str] = frozenset()
    """The columns in which the copy differs after the changes."""
    version_min: int = 15


def _large_array(item: str) -> str:
    return f"array(select {item} from generate_series(1, 3000) as n)"


def _with_types(values: Mapping[str, str], large_values: Mapping[str, str]) -> tuple[str, str]:
    """Returns the creation and the changes of a table with a column for each type, which is named after it."""
    all_values = {**values, **large_values}
    columns = ", ".join(f'"{_column_for(kind)}" {kind}' for kind in all_values)
    storage = ", ".join(f'alter "{_column_for(kind)}" set storage external' for kind in large_values)
    row = ", ".join(f"({value})::{kind}" for kind, value in all_values.items())
    creation = f"""
        create table {{0}} (id integer primary key, title text, {columns});
        alter table {{0}} {storage};
        insert into {{0}} select id, 'old', {row} from generate_series(1, 2) as id
    """
    changes = f"""
        insert into {{0}} select id, 'old', {row} from generate_series(3, 4) as id;
        update {{0}} set title = 'new' where id in (2, 4)
    """
    return creation, changes


def _column_for(kind: str) -> str:
    """Returns the name of the column that has this type."""
    return "a_" + kind.partition("(")[0].replace("[]", "_array")


SAFE_VALUES: Final = {
    "boolean": "true",
    "smallint": "-32768",
    "integer": "2147483647",
    "bigint": "9007199254740993",
    "real": "0.1",
    "float8": "0.1",
    "numeric(30, 10)": "12345678901234567890.0123456789",
    "date": "'1582-10-05'",
    "time": "'23:59:59.999999'",
    "timestamp": "'1969-12-31 23:59:59.999999'",
    "timestamptz": "'2026-03-29 02:30:00.000001+05:30'",
    "uuid": "md5('')",
    "inet": "'10.0.0.1/8'",
    "size": "'large'",
}
SAFE_LARGE_VALUES: Final = {
    "text": _LARGE_TEXT,
    "varchar": _LARGE_TEXT,
    "char(13000)": _LARGE_TEXT,
    "json": f"to_json({_LARGE_TEXT})",
    "jsonb": f"to_jsonb({_LARGE_TEXT})",
    "bytea": f"decode({_LARGE_TEXT}, 'hex')",
    "text[]": _large_array("nullif(n, 2)"),
    "varchar[]": _large_array("nullif(n, 2)"),
    "integer[]": _large_array("nullif(n, 2)"),
    "bigint[]": _large_array("nullif(n, 2)"),
    "date[]": _large_array("date '2000-01-01' + nullif(n, 2)"),
    "uuid[]": _large_array("md5(nullif(n, 2)::text)"),
    "jsonb[]": _large_array("to_jsonb(nullif(n, 2))"),
}
CHANGED_VALUES: Final = {
    "integer[][]": "array[array[1, 2], array[3, 4]]",
    "text[][]": "array[array['a', 'b'], array['c', 'd']]",
    "address": "row('High Street', 7)",
    "int4multirange": "int4multirange(int4range(1, 3))",
    "interval": "'1 month'",
    "interval[]": "array['1 day']",
    "money[]": "array[1.5]",
    "positive[]": "array[1]",
}
CHANGED_LARGE_VALUES: Final = {
    "vector": _large_array("n"),
    "numeric": "repeat('1234', 3000)",
    "varbit": "repeat('10', 20000)",
    "smallint[]": _large_array("n"),
    "float8[]": _large_array("n"),
    "inet[]": _large_array("inet '10.0.0.0' + n"),
    "scores": _large_array("n"),
}

_PARTITIONED: Final = f"""
    create table {{0}} (id integer primary key, item text, notes text) partition by range (id);
    create table {{0}}_low partition of {{0}} for values from (0) to (10);
    create table {{0}}_high partition of {{0}} for values from (10) to (20);
    insert into {{0}} select id, 'tea', {_LARGE_TEXT} from generate_series(7, 12) as id
"""
_PLAIN: Final = """
    create table {0} (id integer primary key, count integer not null);
    insert into {0} values (1, 10), (2, 20), (3, 30)
"""
_WRITES: Final = """
    insert into {0} (id, count) values (4, 40);
    update {0} set count = count + 1 where id = 1;
    delete from {0} where id = 2
"""
_STORED: Final = "alter table {0} add twice integer generated always as (count * 2) stored"
_VIRTUAL: Final = "alter table {0} add twice integer generated always as (count * 2)"


def published_tables(version: int) -> list[Table]:
    """Returns the tables that the guide's procedure must accept on this version of PostgreSQL."""
    generated = frozenset({"generated"})
    twice = frozenset({"twice"})
    stored_risks, stored_losses = (generated, twice) if version < 18 else (frozenset(), frozenset())
    tables = [
        Table(
            "orders",
            f"""
            create table orders (id integer primary key, item text default 'tea', price numeric(10, 2), notes text);
            insert into orders select id, 'salt', 12.34, {_LARGE_TEXT} from generate_series(1, 4) as id
            """,
            """
            update orders set item = null where id = 1;
            update orders set id = 5 where id = 2;
            delete from orders where id = 3;
            alter table orders add coupon text;
            update orders set coupon = 'spring' where id = 1
            """,
        ),
        Table("truncated", _PLAIN, f"truncate {{0}}; {_WRITES}"),
        Table("safe_types", *_with_types(SAFE_VALUES, SAFE_LARGE_VALUES)),
        Table(
            "changed_types",
            *_with_types(CHANGED_VALUES, CHANGED_LARGE_VALUES),
            risks=frozenset({"type"}),
            losses=frozenset(map(_column_for, [*CHANGED_VALUES, *CHANGED_LARGE_VALUES])),
        ),
        Table(
            "documents",
            f"""
            create table documents (id integer primary key, title text, embedding vector(3000));
            insert into documents select id, 'old', {_large_array("n")} from generate_series(1, 2) as id
            """,
            "update documents set title = 'new' where id = 1",
            risks=frozenset({"type"}),
            losses=frozenset({"embedding"}),
        ),
        Table("stored", f"{_PLAIN}; {_STORED}", _WRITES, stored_risks, stored_losses),
        Table("stored_later", _PLAIN, f"{_STORED}; {_WRITES}; update {{0}} set count = 7", stored_risks, stored_losses),
        Table("virtual", f"{_PLAIN}; {_VIRTUAL}", _WRITES, generated, twice, version_min=18),
        Table("virtual_later", _PLAIN, f"{_VIRTUAL}; {_WRITES}", generated, twice, version_min=18),
        Table(
            "partitioned",
            _PARTITIONED,
            """
            update {0} set item = 'milk' where id in (7, 12);
            update {0} set id = 13 where id = 8;
            delete from {0} where id = 11;
            create table {0}_later partition of {0} for values from (20) to (30);
            insert into {0} values (20, 'salt'), (21, 'salt');
            update {0} set item = 'rice' where id = 20;
            delete from {0}_later where id = 21
            """,
            risks=frozenset({"partitions"}),
        ),
        Table("truncated_part", _PARTITIONED, "truncate {0}_low", frozenset({"partitions"}), frozenset({WHOLE_ROWS})),
        Table(
            "index_later",
            _PLAIN,
            f"""
            create unique index counts on {{0}} (count);
            alter table {{0}} replica identity using index counts;
            {_WRITES}
            """,
            risks=frozenset({"replica identity"}),
            losses=frozenset({WHOLE_ROWS}),
        ),
    ]
    return [table for table in tables if table.version_min <= version]


def refused_tables(version: int) -> list[Table]:
    """Returns the tables that the guide's procedure must refuse. Most would lose their writes in a publication."""
    tables = [
        Table("no_key", "create table {0} (id integer, count integer)", _WRITES),
        Table("deferrable_key", "create table {0} (id integer primary key deferrable, count integer)", _WRITES),
        Table(
            "generated_key",
            "create table {0} (id integer, count integer, key integer generated always as (id) stored primary key)",
            _WRITES,
        ),
        Table("parent", f"{_PLAIN}; create table child () inherits ({{0}})", _WRITES),
        Table("no_identity", f"{_PLAIN}; alter table {{0}} replica identity nothing", _WRITES),
        Table(
            "full_identity",
            f"{_PLAIN}; alter table {{0}} replica identity full",
            f"{_VIRTUAL}; {_WRITES}",
            version_min=18,
        ),
        Table(
            "partition_without_identity",
            f"{_PARTITIONED}; alter table {{0}}_low replica identity nothing",
            "delete from {0}",
        ),
    ]
    return [table for table in tables if table.version_min <= version]


LATER_WITHOUT_KEY: Final = Table("later_without_key", "create table {0} (id integer, count integer)", _WRITES)
LATER: Final = Table("later", _PLAIN, _WRITES)
"""The application creates these two while the connector runs."""
