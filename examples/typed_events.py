"""Sends pydantic models, adds a field to the model, and reads old and new records past one that is broken.

It needs a cluster with a schema registry: `make cluster-up UP_OPTIONS=--registry`.
"""

import os
import uuid
from decimal import Decimal

from klamm.client import BadRecordError, Consumer, Producer, TopicPartition
from klamm.schemas import Registry
from pydantic import BaseModel

TOPIC = f"typed-orders-{uuid.uuid4().hex[:6]}"  # each run begins with a first version
registry = Registry(os.environ.get("KLAMM_REGISTRY_URL", "http://127.0.0.1:8081"))


class OldOrder(BaseModel):
    item: str
    price: Decimal


class Order(BaseModel):
    item: str
    price: Decimal
    quantity: int = 1  # without a default, the registry would refuse this version


with Producer(value_type=OldOrder, key_type=str, registry=registry) as old_producer:
    old_producer.send(TOPIC, OldOrder(item="lamp", price=Decimal("19.90")), key="Ada")

with Producer() as careless_producer:
    careless_producer.send(TOPIC, b"one desk, please", key=b"Ada")

with Producer(value_type=Order, key_type=str, registry=registry) as producer:
    producer.send(TOPIC, Order(item="chair", price=Decimal("45.00"), quantity=4), key="Ada")

with Consumer(TOPIC, group_id="typed-events", value_type=Order, key_type=str, registry=registry) as consumer:
    for _ in range(3):
        try:
            record = next(consumer)
        except BadRecordError as error:
            print(f"skipped {error.record.value!r} at offset {error.offset}")
            consumer.seek(TopicPartition(error.topic, error.partition), error.offset + 1)
        else:
            order = record.value
            print(f"{record.key} pays {order.quantity * order.price} for {order.quantity} x {order.item}")
