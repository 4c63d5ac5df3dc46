"""Copies a topic into a table of PostgreSQL, with one statement for each list of records.

    pip install 'psycopg[binary]' pydantic
    DATABASE_URL=postgresql://localhost/shop python postgres_sink.py

Then write some readings in another terminal. The second one breaks a rule of the table, and becomes a dead letter:

    echo '{"id": 1, "celsius": 21.5}' | klamm produce readings
    echo '{"id": 2, "celsius": -300}' | klamm produce readings

The database must be up at the start. If it goes down or becomes read-only later, the service waits.
Stop it with Ctrl-C.
"""

import os

import psycopg
from klamm.client import BadRecordError, Consumer, ConsumerRecord, Producer, RetriableError
from pydantic import BaseModel

DATABASE_URL = os.environ.get("DATABASE_URL", "postgresql://localhost/shop")

TABLE = "CREATE TABLE IF NOT EXISTS readings (id bigint PRIMARY KEY, celsius float8 CHECK (celsius >= -273.15))"
# A list can come again after a crash or a failure. The primary key makes that harmless.
INSERT = "INSERT INTO readings SELECT * FROM unnest(%b::bigint[], %b::float8[]) ON CONFLICT (id) DO NOTHING"


class Reading(BaseModel):
    id: int
    celsius: float


def connect() -> psycopg.Connection:
    return psycopg.connect(DATABASE_URL, autocommit=True, connect_timeout=10)


def store(records: list[ConsumerRecord[Reading]]) -> None:
    """If a row is refused, `run_batches` calls this with smaller lists until it has found the record."""
    global database
    ids = [record.value.id for record in records]
    temperatures = [record.value.celsius for record in records]
    try:
        if database.closed:
            database = connect()
        database.execute(INSERT, (ids, temperatures))
    except psycopg.OperationalError as error:
        raise RetriableError("the database is not available") from error
    except psycopg.errors.ReadOnlySqlTransaction as error:
        database.close()  # after a failover, a new connection finds the new primary
        raise RetriableError("the database is read-only") from error
    except (psycopg.IntegrityError, psycopg.DataError) as error:
        if len(records) > 1:
            raise
        # Further attempts would not help, and ten such records in a row would end the service.
        raise BadRecordError(str(error), records[0]) from error


database = connect()
database.execute(TABLE)
readings = Consumer("readings", group_id="readings-table", value_type=Reading)
with readings, Producer() as dead_letters:
    readings.run_batches(store, dead_letters, max_records=1000, dead_letter_topic="readings.dead")
database.close()
