"""Writes a backlog into PostgreSQL, and prints the processor time of this process for each row, in microseconds.

Arguments: servers, the topic, the database's URL, the number of records, and the way: `run_batches`, `getmany` for a
loop that commits after each batch, or `run` for one row in each call. All ways write their rows with the same function.
"""

import asyncio
import sys
import time
from collections.abc import Sequence

import psycopg
from klamm.client import AsyncConsumer, ConsumerRecord

SERVERS, TOPIC, DATABASE_URL = sys.argv[1:4]
COUNT = int(sys.argv[4])
WAY = sys.argv[5]
BATCH_RECORDS = 500


class Sink:
    """Stores records, and stops the consumer once it has enough of them."""

    def __init__(self, database: psycopg.AsyncConnection, consumer: AsyncConsumer) -> None:
        self.stored = 0
        self._database = database
        self._consumer = consumer

    async def store(self, records: Sequence[ConsumerRecord]) -> None:
        async with self._database.cursor() as cursor, cursor.copy(f"COPY {WAY} FROM STDIN") as copy:
            for record in records:
                await copy.write_row((record.partition, record.offset, record.value))
        self.stored += len(records)
        if self.stored >= COUNT and WAY != "getmany":
            self._consumer.wakeup()

    async def store_one(self, record: ConsumerRecord) -> None:
        await self.store([record])


async def consume(consumer: AsyncConsumer, sink: Sink) -> None:
    if WAY == "run_batches":
        await consumer.run_batches(sink.store, max_records=BATCH_RECORDS)
    elif WAY == "run":
        await consumer.run(sink.store_one)
    else:
        while sink.stored < COUNT:
            polled = await consumer.getmany(timeout_ms=1000, max_records=BATCH_RECORDS)
            if polled:
                await sink.store([record for records in polled.values() for record in records])
                await consumer.commit()


async def main() -> None:
    consumer = AsyncConsumer(
        TOPIC, bootstrap_servers=SERVERS, group_id=WAY, auto_offset_reset="earliest", enable_auto_commit=False
    )
    async with await psycopg.AsyncConnection.connect(DATABASE_URL, autocommit=True) as database, consumer:
        await database.execute(f"CREATE TABLE {WAY} (part int, position bigint, value bytea)")
        sink = Sink(database, consumer)
        began_s = time.process_time()
        await consume(consumer, sink)
        processor_s = time.process_time() - began_s
        cursor = await database.execute(f"SELECT count(*), count(DISTINCT (part, position)) FROM {WAY}")
        assert await cursor.fetchone() == (sink.stored, sink.stored), "a row is missing or doubled"
    print(processor_s / sink.stored * 1e6)


asyncio.run(main())
