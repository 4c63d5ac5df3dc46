"""A service that writes one invoice for each order, and a dead letter for each order that it cannot bill.

It places three orders for itself, and stops after the last one. A real service runs until SIGTERM or Ctrl-C.
"""

import uuid

from klamm.client import BadRecordError, Consumer, ConsumerRecord, Producer
from pydantic import BaseModel

PRICES = {"tea": 350, "milk": 120}
LAST_ID = uuid.uuid4().hex


class Order(BaseModel):
    id: str
    item: str


class Invoice(BaseModel):
    order: str
    cents: int


with Producer(value_type=Order) as shop:
    shop.send("service-orders", Order(id=uuid.uuid4().hex, item="gold"), key=b"Ada")  # it has no price
    shop.send("service-orders", Order(id=uuid.uuid4().hex, item="tea"), key=b"Ada")
    shop.send("service-orders", Order(id=LAST_ID, item="milk"), key=b"Ada")

orders = Consumer(
    "service-orders",
    group_id="service-billing",
    value_type=Order,
)
invoices = Producer(value_type=Invoice, transactional_id="service-billing-1")


def bill(record: ConsumerRecord[Order]) -> None:
    order = record.value
    print(f"billing {order.item}")
    if order.item not in PRICES:
        raise BadRecordError(f"{order.item} has no price", record)  # any other error would be retried first
    invoices.send("service-invoices", Invoice(order=order.id, cents=PRICES[order.item]), key=record.key)
    if order.id == LAST_ID:
        orders.wakeup()


with orders, invoices:
    orders.run(bill, invoices, dead_letter_topic="service-orders.dead")

print("To see the dead letter, run: klamm queues dead-letters service-billing --topic service-orders.dead")
