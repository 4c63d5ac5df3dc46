"""A web service that takes orders, bills each of them exactly once, and streams the invoices to browsers.

    pip install 'fastapi[opentelemetry]>=0.170' uvicorn 'psycopg[binary,pool]'
    klamm topics create web-prices --config cleanup.policy=compact
    DATABASE_URL=postgresql://localhost/shop python fastapi_service.py

Then watch the invoices in another terminal. In a third one, set a price and place an order:

    curl -N http://127.0.0.1:8000/events
    curl -X PUT --json 350 http://127.0.0.1:8000/prices/tea
    curl --json '{"item": "tea", "quantity": 2}' http://127.0.0.1:8000/orders

While the database is down, orders are still accepted, and are billed when it is back. One trace leads from each
request to its record in `web-invoices`; set OTEL_EXPORTER_OTLP_ENDPOINT to send the spans to your collector.

You can run any number of copies, also as the workers of one server:

    gunicorn -w 2 -k uvicorn.workers.UvicornWorker fastapi_service:app

docs/use/web-servers.md explains the parts.
"""

import asyncio
import logging
import os
import signal
from bisect import bisect_left
from collections import defaultdict
from collections.abc import AsyncIterator, Coroutine
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from operator import attrgetter
from typing import Annotated
from uuid import UUID, uuid4

import psycopg
import uvicorn
from fastapi import Body, Depends, FastAPI, Header, HTTPException, Request
from fastapi.sse import EventSourceResponse, ServerSentEvent
from klamm.client import AsyncConsumer as UntracedConsumer
from klamm.client import AsyncTableView, ConsumerRecord, KafkaError, TopicPartition, WakeupError, async_read
from klamm.client.errors import RetriableError
from klamm.client.tracing import AsyncConsumer, AsyncProducer
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from psycopg_pool import AsyncConnectionPool
from pydantic import BaseModel, Field

DATABASE_URL = os.environ.get("DATABASE_URL", "postgresql://localhost/shop")

# A real service would leave this to its migrations. The lock lets workers that start together take turns.
TABLES = """
    SELECT pg_advisory_xact_lock(1);
    CREATE TABLE IF NOT EXISTS invoices (order_id uuid PRIMARY KEY, cents bigint NOT NULL);
"""

logger = logging.getLogger("shop")


class NewOrder(BaseModel):
    # Refuse bad input here: an order that fails later holds up the others while it is retried.
    item: str
    quantity: int = Field(gt=0, le=1000)


class Order(NewOrder):
    id: UUID


class Invoice(BaseModel):
    order_id: UUID
    cents: int


# All requests share one producer. The invoices need another one, because `run` controls its transactions.
producer = AsyncProducer(
    value_type={"web-orders": Order, "web-prices": int},
    max_block_ms=5_000,
    request_timeout_ms=10_000,
    delivery_timeout_ms=15_000,
)
prices = AsyncTableView("web-prices", key_type=str, value_type=int)


def make_invoice_producer() -> AsyncProducer[Invoice]:
    # Workers that shared an id would take it from each other, and gunicorn gives them no stable name. So each makes up
    # its own, after the fork. No successor then aborts the transaction of a worker whose machine has vanished, and the
    # readers of the invoices wait until it times out.
    return AsyncProducer(value_type=Invoice, transactional_id=f"web-billing-{uuid4()}", transaction_timeout_ms=20_000)


async def find_invoice(connection: psycopg.AsyncConnection, order_id: UUID) -> Invoice | None:
    cursor = await connection.execute("SELECT cents FROM invoices WHERE order_id = %s", [order_id])
    row = await cursor.fetchone()
    return None if row is None else Invoice(order_id=order_id, cents=row[0])


async def bill(
    database: AsyncConnectionPool, invoice_producer: AsyncProducer[Invoice], record: ConsumerRecord[Order]
) -> None:
    order = record.value
    try:
        async with asyncio.timeout(10), database.connection() as connection:
            # `run` may call this function again for the same order, so the first row must stay as it is.
            await connection.execute(
                "INSERT INTO invoices VALUES (%s, %s) ON CONFLICT DO NOTHING",
                [order.id, prices[order.item] * order.quantity],
            )
            invoice = await find_invoice(connection, order.id)
    except (psycopg.OperationalError, TimeoutError) as error:
        # This uses up none of the order's attempts, so even a long outage causes no dead letters.
        raise RetriableError(f"the database is not available: {error!r}") from error
    assert invoice is not None
    await invoice_producer.send("web-invoices", invoice, key=record.key)


class Feed:
    """The newest invoices, which one consumer reads for all streams of this process."""

    KEPT = 1000  # for each partition

    def __init__(self, consumer: UntracedConsumer[Invoice]) -> None:
        self.consumer = consumer
        self.recent: dict[int, list[ConsumerRecord[Invoice]]] = defaultdict(list)
        self.starts: dict[int, int] = {}  # `recent` has all records from these offsets on
        self.ends: dict[int, int] = {}
        self.changed = asyncio.Event()

    async def start(self) -> None:
        """Begins a little before the end, for the browsers that reconnect after a restart."""
        partitions = self.consumer.assignment()
        firsts = await self.consumer.beginning_offsets(partitions)
        for partition, end in (await self.consumer.end_offsets(partitions)).items():
            self.ends[partition.partition] = end
            self.starts[partition.partition] = max(firsts[partition], end - self.KEPT)
            self.consumer.seek(partition, self.starts[partition.partition])

    async def fill(self) -> None:
        with suppress(WakeupError):
            async for record in self.consumer:
                records = self.recent[record.partition]
                records.append(record)
                if len(records) > self.KEPT:
                    self.starts[record.partition] = records.pop(0).offset + 1
                self.ends[record.partition] = max(self.ends.get(record.partition, 0), record.offset + 1)
                self.changed.set()
                self.changed.clear()

    async def after(self, offsets: dict[int, int]) -> AsyncIterator[ConsumerRecord[Invoice]]:
        """Yields the invoices from these offsets on, for ever, and moves the offsets past each."""
        while True:
            before = dict(offsets)
            for partition in list(self.ends):
                if offsets.get(partition, 0) < (start := self.starts.get(partition, 0)):
                    async with aclosing(await self.older(partition, offsets.get(partition, 0), start)) as older:
                        async for record in older:
                            offsets[partition] = record.offset + 1
                            yield record
                    offsets[partition] = start
                    continue  # `recent` may have moved on
                records = self.recent[partition]
                for record in records[bisect_left(records, offsets.get(partition, 0), key=attrgetter("offset")) :]:
                    offsets[partition] = record.offset + 1
                    yield record
            if offsets == before:
                await self.changed.wait()

    async def older(self, partition: int, start: int, end: int):
        """Reads what is no longer in memory, as far as the topic still has it."""
        [first] = (await self.consumer.beginning_offsets([TopicPartition("web-invoices", partition)])).values()
        wanted = f"{max(start, first)}:{max(end, first)}"
        return async_read("web-invoices", offset=wanted, partitions=[partition], value_type=Invoice)


async def work_in_background(*loops: Coroutine) -> None:
    try:
        async with asyncio.TaskGroup() as tasks:
            for loop in loops:
                tasks.create_task(loop)
    except Exception:
        logger.exception("The background work has failed, so the server shuts down")
        signal.raise_signal(signal.SIGTERM)  # uvicorn finishes the open requests first


@asynccontextmanager
async def lifespan(app: FastAPI):
    database = AsyncConnectionPool(DATABASE_URL, open=False, timeout=5, check=AsyncConnectionPool.check_connection)
    orders = AsyncConsumer("web-orders", group_id="web-billing", value_type=Order)
    invoices = UntracedConsumer("web-invoices", value_type=Invoice)
    invoice_producer = make_invoice_producer()
    async with database, producer, invoice_producer, prices:
        async with database.connection() as connection:
            await connection.execute(TABLES)
        await producer.partitions_for("web-orders")  # creates the topic
        await invoice_producer.partitions_for("web-invoices")

        async with orders, invoices:
            feed = Feed(invoices)
            await feed.start()
            handler = partial(bill, database, invoice_producer)
            billing = orders.run(handler, invoice_producer, dead_letter_topic="web-orders.dead")
            # With the TaskGroup around the `yield`, a failure would close the clients while requests still use them.
            background = asyncio.create_task(work_in_background(billing, feed.fill()))
            try:
                yield {"database": database, "feed": feed, "background": background}
            finally:
                orders.wakeup()  # `run` finishes its current order, commits, and returns
                invoices.wakeup()
                await background


trace.set_tracer_provider(TracerProvider())
app = FastAPI(lifespan=lifespan, telemetry={"auto_configure": True})


@app.post("/orders", status_code=202)
async def place_order(wanted: NewOrder) -> Order:
    """Responds only when the cluster has stored the order."""
    if wanted.item not in prices:
        raise HTTPException(422, "This item has no price.")
    order = Order(id=uuid4(), item=wanted.item, quantity=wanted.quantity)
    try:
        await producer.send_and_wait("web-orders", order, key=str(order.id).encode())
    except KafkaError as error:
        logger.warning("The order %s was not acknowledged: %s", order.id, error)
        raise HTTPException(503, f"The order {order.id} may not have been saved.") from error
    return order


@app.put("/prices/{item}")
async def set_price(item: str, cents: Annotated[int, Body(gt=0, lt=10**9)]) -> int:
    try:
        await producer.send_and_wait("web-prices", cents, key=item.encode())
        await prices.refresh(timeout_ms=5_000)
    except KafkaError as error:
        raise HTTPException(503, "The price may not have been saved.") from error
    return prices[item]


def event_id(offsets: dict[int, int]) -> str:
    return ",".join(f"{partition}:{offset}" for partition, offset in offsets.items())


async def resumed_offsets(
    request: Request, last_event_id: Annotated[str, Header(pattern=r"^([0-9]{1,9}:[0-9]{1,18}(,|$))*$")] = ""
) -> dict[int, int]:
    """Returns where a stream begins: after the browser's last event, or else with the next invoice."""
    pairs = (pair.split(":") for pair in last_event_id.split(",") if pair)
    return {int(partition): int(offset) for partition, offset in pairs} or dict(request.state.feed.ends)


@app.get("/events", response_class=EventSourceResponse)
async def stream_invoices(
    request: Request, offsets: Annotated[dict[int, int], Depends(resumed_offsets)]
) -> AsyncIterator[ServerSentEvent]:
    yield ServerSentEvent(event="ready", raw_data="ready", id=event_id(offsets))
    async for record in request.state.feed.after(offsets):
        yield ServerSentEvent(event="invoice", data=record.value, id=event_id(offsets))


@app.get("/invoices/{order_id}")
async def get_invoice(order_id: UUID, request: Request) -> Invoice:
    """Returns the invoice, which exists a moment after its order."""
    try:
        async with request.state.database.connection() as connection:
            invoice = await find_invoice(connection, order_id)
    except psycopg.OperationalError as error:
        raise HTTPException(503, "The database is not available.") from error
    if invoice is None:
        raise HTTPException(404, "This order has no invoice yet.")
    return invoice


@app.get("/health")
async def health(request: Request) -> str:
    """Fails once a loop or the cache has ended. It passes during an outage, which a restart would not fix."""
    if request.state.background.done():
        raise HTTPException(503, "The background work has ended.")
    return f"ok, and the prices are {prices.age_seconds():.0f} s old"


if __name__ == "__main__":
    uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), timeout_graceful_shutdown=5)
