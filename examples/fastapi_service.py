"""A web service that writes orders to a topic, and counts them in a background task (`pip install fastapi uvicorn`).

Run it, and in another terminal:

    curl -H 'Content-Type: application/json' -d '{"item": "tea", "quantity": 2}' http://127.0.0.1:8000/orders
    curl http://127.0.0.1:8000/totals
"""

import asyncio
import os
from collections import Counter
from contextlib import asynccontextmanager

import uvicorn
from fastapi import FastAPI, HTTPException
from klamm.client import AsyncConsumer, AsyncProducer, KafkaError
from pydantic import BaseModel, ValidationError

TOPIC = "web-orders"

# One producer for the whole service: it keeps its connections, and batches the records of concurrent requests.
producer = AsyncProducer(max_block_ms=5_000)
totals = Counter()


class Order(BaseModel):
    item: str
    quantity: int


async def count_orders():
    # Without a group, each start reads the topic from its beginning, and so builds the totals again.
    totals.clear()
    async with AsyncConsumer(TOPIC, auto_offset_reset="earliest") as consumer:
        async for record in consumer:
            try:
                order = Order.model_validate_json(record.value)
            except ValidationError:
                print(f"skipped offset {record.offset}: not an order")  # one bad record must not stop the service
            else:
                totals[order.item] += order.quantity


@asynccontextmanager
async def lifespan(app):
    async with producer, asyncio.TaskGroup() as tasks:
        await producer.partitions_for(TOPIC)  # creates the topic, and fails the start if there is no cluster
        counting = tasks.create_task(count_orders())
        yield
        counting.cancel()


app = FastAPI(lifespan=lifespan)


@app.post("/orders", status_code=201)
async def place_order(order: Order):
    """Responds only when the cluster has the order."""
    try:
        written = await producer.send_and_wait(TOPIC, order.model_dump_json().encode(), key=order.item.encode())
    except KafkaError as error:
        raise HTTPException(503, f"the order may not have been saved: {error}") from error
    return {"partition": written.partition, "offset": written.offset}


@app.get("/totals")
async def get_totals():
    """Returns the totals. The totals follow the topic, so a new order shows a moment after its response."""
    return totals


if __name__ == "__main__":
    uvicorn.run(app, port=int(os.environ.get("PORT", "8000")))
