"""The query of docs/use/change-data.md finds migrations that stop a copy or its table. It needs no Debezium."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from harness.postgres import NoPostgresError, Postgres, postgres, programs_of_version
from harness.samples import sample

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(900)]  # with the guide's other test

CREATION = "create table orders (id integer primary key, count integer not null)"
DROP_KEY = "alter table orders drop constraint orders_pkey"


@pytest.fixture(scope="module", params=[15, 18])
def server(request: pytest.FixtureRequest) -> Iterator[Postgres]:
    with ExitStack() as stack:
        try:
            programs = stack.enter_context(programs_of_version(request.param))
        except NoPostgresError as error:
            pytest.skip(str(error))
        server = stack.enter_context(postgres(programs=programs, settings={"wal_level": "logical"}))
        server.create_database("shop")
        server.query("shop", CREATION)
        server.query("shop", sample("cdc-publication"))
        yield server


@pytest.mark.parametrize(
    ("migration", "risk"),
    [
        ("alter table orders alter id type bigint, add note text", None),
        (f"{DROP_KEY}, add primary key (id, count)", None),
        ("alter table orders rename to shop_order", "not published"),
        ("create schema old; alter table orders set schema old", "not published"),
        (f"drop table orders; {CREATION}", "not published"),
        (f"alter table orders rename to old; {CREATION}", "not published"),
        ("alter publication dbz_publication drop table only orders", "not published"),
        ("alter table orders drop id", "primary key"),
        (f"{DROP_KEY}, add primary key (id) deferrable", "primary key"),
        ("create table child () inherits (orders)", "inheritance"),
    ],
)
def test_the_query_finds_what_a_migration_has_broken(server: Postgres, migration: str, risk: str | None) -> None:
    rows = server.query("shop", f"begin; {migration}; {sample('cdc-risks')} rollback")
    findings = [row for row in rows if len(row) == 3]  # psql also prints the name of each command
    assert [found for _, found, _ in findings] == ([risk] if risk else [])


@pytest.mark.parametrize(
    ("definition", "refusal"),
    [
        ("(id integer primary key)", ""),
        ("(id integer primary key) partition by list (id); create table part partition of items default", ""),
        ("(id integer primary key); create table child () inherits (items)", "inherit"),
        ("(id integer primary key deferrable)", "primary key"),
        ("(id integer primary key); alter table items replica identity full", "REPLICA IDENTITY"),
    ],
)
def test_the_procedure_refuses_a_table_that_the_query_would_list(
    server: Postgres, definition: str, refusal: str
) -> None:
    error = server.error_of("shop", f"begin; create table items {definition}; call publish_table('items'); rollback")
    assert refusal in error
    assert bool(error) == bool(refusal)
