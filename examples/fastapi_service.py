"""A web service that takes orders, and bills each of them exactly once with the prices in PostgreSQL.

    pip install 'fastapi[opentelemetry]>=0.170' uvicorn 'psycopg[binary,pool]'
    DATABASE_URL=postgresql://localhost/shop python fastapi_service.py

Then place an order in another terminal, and ask for its invoice with the id from the response:

    curl -H 'Content-Type: application/json' -d '{"item": "tea", "quantity": 2}' http://127.0.0.1:8000/orders
    curl http://127.0.0.1:8000/invoices/ID

While the database is down, orders are still accepted, and are billed when it is back. One trace leads from each
request to its record in `web-invoices`; set OTEL_EXPORTER_OTLP_ENDPOINT to send the spans to your collector.

You can run any number of copies, also as the workers of one server:

    gunicorn -w 2 -k uvicorn.workers.UvicornWorker fastapi_service:app
"""

import asyncio
import logging
import os
import signal
from contextlib import asynccontextmanager
from functools import partial
from typing import Literal
from uuid import UUID, uuid4

import psycopg
import uvicorn
from fastapi import FastAPI, HTTPException, Request
from klamm.client import ConsumerRecord, KafkaError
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
    CREATE TABLE IF NOT EXISTS prices (item text PRIMARY KEY, cents bigint NOT NULL);
    CREATE TABLE IF NOT EXISTS invoices (order_id uuid PRIMARY KEY, cents bigint NOT NULL);
    INSERT INTO prices VALUES ('tea', 350), ('milk', 120) ON CONFLICT DO NOTHING;
"""

logger = logging.getLogger("shop")


class NewOrder(BaseModel):
    # Refuse bad input here: an order that fails later holds up the others while it is retried.
    item: Literal["tea", "milk"]
    quantity: int = Field(gt=0, le=1000)


class Order(NewOrder):
    id: UUID


class Invoice(BaseModel):
    order_id: UUID
    cents: int


# All requests share one producer. The invoices need another one, because `run` controls its transactions.
order_producer = AsyncProducer(value_type=Order, max_block_ms=5_000)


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
                "INSERT INTO invoices SELECT %s, cents * %s FROM prices WHERE item = %s ON CONFLICT DO NOTHING",
                [order.id, order.quantity, order.item],
            )
            invoice = await find_invoice(connection, order.id)
    except (psycopg.OperationalError, TimeoutError) as error:
        # This uses up none of the order's attempts, so even a long outage causes no dead letters.
        raise RetriableError(f"the database is not available: {error!r}") from error
    if invoice is None:
        raise LookupError(f"{order.item} has no price")
    await invoice_producer.send("web-invoices", invoice, key=record.key)


async def run_billing(
    orders: AsyncConsumer[Order], invoice_producer: AsyncProducer[Invoice], database: AsyncConnectionPool
) -> None:
    handler = partial(bill, database, invoice_producer)
    try:
        await orders.run(handler, invoice_producer, dead_letter_topic="web-orders.dead")
    except Exception:
        logger.exception("Billing has failed, so the server shuts down")
        signal.raise_signal(signal.SIGTERM)  # uvicorn finishes the open requests first


@asynccontextmanager
async def lifespan(app: FastAPI):
    database = AsyncConnectionPool(DATABASE_URL, open=False, timeout=5, check=AsyncConnectionPool.check_connection)
    orders = AsyncConsumer("web-orders", group_id="web-billing", value_type=Order)
    invoice_producer = make_invoice_producer()
    async with database, order_producer, invoice_producer, orders:
        async with database.connection() as connection:
            await connection.execute(TABLES)
        await order_producer.partitions_for("web-orders")  # creates the topic, and fails if there is no cluster

        # In a TaskGroup, a failure of this task would close the clients while the server still takes requests.
        billing = asyncio.create_task(run_billing(orders, invoice_producer, database))
        try:
            yield {"database": database, "billing": billing}
        finally:
            orders.wakeup()  # `run` finishes its current order, commits, and returns
            await billing


trace.set_tracer_provider(TracerProvider())
app = FastAPI(lifespan=lifespan, telemetry={"auto_configure": True})


@app.post("/orders", status_code=202)
async def place_order(wanted: NewOrder) -> Order:
    """Responds only when the cluster has stored the order."""
    order = Order(id=uuid4(), item=wanted.item, quantity=wanted.quantity)
    try:
        await order_producer.send_and_wait("web-orders", order, key=str(order.id).encode())
    except KafkaError as error:
        logger.warning("The order %s was not acknowledged: %s", order.id, error)
        raise HTTPException(503, f"The order {order.id} may not have been saved.") from error
    return order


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
    """Fails once billing has ended. It passes during an outage of the database, which a restart would not fix."""
    if request.state.billing.done():
        raise HTTPException(503, "Billing has ended.")
    return "ok"


if __name__ == "__main__":
    uvicorn.run(app, port=int(os.environ.get("PORT", "8000")))
