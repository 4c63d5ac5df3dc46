"""One copy of the service. Its arguments are one of `COPIES`, and the settings of its connection as JSON."""

import asyncio
import json
import logging
import random
import sys
import time
from typing import Any, Final

from klamm.client import AsyncConsumer, AsyncProducer, Consumer, ConsumerRecord, Producer, RetriableError
from pydantic import BaseModel

COPIES: Final = ("blocking", "batches", "concurrent-1", "concurrent-2")
GROUP: Final = "billing"
ORDERS: Final = "orders"
INVOICES: Final = "invoices"
DEAD_LETTERS: Final = "orders.dead"
_CONSUMER: Final[dict[str, Any]] = {
    "group_id": GROUP,
    "auto_offset_reset": "earliest",
    "isolation_level": "read_committed",
    "session_timeout_ms": 6000,  # the group waits this long for a killed copy
    "heartbeat_interval_ms": 500,
}
_RUN: Final[dict[str, Any]] = {"dead_letter_topic": DEAD_LETTERS, "attempts": 4, "retry_backoff_ms": 10}
_WAIT_S_MAX: Final = 0.03
_SLOW_S: Final = {"slow": 0.15, "very slow": 3.0}
_failed_once: Final[set[int]] = set()


class Order(BaseModel):
    id: int
    kind: str


class Invoice(BaseModel):
    order: int


def _misbehave(order: Order) -> None:
    """Is called when the invoice has been sent, so that a failure must withdraw it."""
    if order.kind in _SLOW_S:
        time.sleep(_SLOW_S[order.kind])
    elif order.kind == "refused" and order.id not in _failed_once:
        _failed_once.add(order.id)
        raise RetriableError("too many requests", retry_after=0.2)
    elif order.kind == "hopeless" or (order.kind == "flaky" and order.id not in _failed_once):
        _failed_once.add(order.id)
        raise ValueError(f"order {order.id} is {order.kind}")


def _serve(name: str, connection: dict[str, Any]) -> None:
    orders = Consumer(ORDERS, value_type=Order, **_CONSUMER, **connection)
    invoices = Producer(value_type=Invoice, transactional_id=f"billing-{name}", **connection)

    def bill(record: ConsumerRecord[Order]) -> None:
        invoices.send(INVOICES, Invoice(order=record.value.id), key=record.key, partition=record.partition)
        _misbehave(record.value)

    def bill_all(records: list[ConsumerRecord[Order]]) -> None:
        for record in records:
            bill(record)

    with orders, invoices:
        if name == "batches":
            orders.run_batches(bill_all, invoices, max_records=50, **_RUN)
        else:
            orders.run(bill, invoices, **_RUN)


async def _serve_async(name: str, connection: dict[str, Any]) -> None:
    orders = AsyncConsumer(ORDERS, value_type=Order, **_CONSUMER, **connection)
    invoices = AsyncProducer(value_type=Invoice, transactional_id=f"billing-{name}", **connection)

    async def bill(record: ConsumerRecord[Order]) -> None:
        await asyncio.sleep(random.uniform(0, _WAIT_S_MAX))  # lets later orders overtake this one
        await invoices.send(INVOICES, Invoice(order=record.value.id), key=record.key, partition=record.partition)
        await asyncio.to_thread(_misbehave, record.value)

    async with orders, invoices:
        await orders.run(bill, invoices, concurrency=50, **_RUN)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    if sys.argv[1].startswith("concurrent"):
        asyncio.run(_serve_async(sys.argv[1], json.loads(sys.argv[2])))
    else:
        _serve(sys.argv[1], json.loads(sys.argv[2]))
