"""The program of the row "typed". For each format, it prints the processor time of writing and of reading, in µs a
record: first Klamm's, and then confluent-kafka's.

    python typed_client.py COUNT FORMAT...
"""

from __future__ import annotations

import gc
import json
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from itertools import islice

import confluent_kafka
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from klamm.client import Consumer, Producer
from klamm.deploy.local import LocalCluster
from klamm.schemas import Registry
from pydantic import BaseModel

RUNS = 5
LINGER_MS = 5
UNCHECKED = {"validate": False}
"""Otherwise confluent-kafka spends nearly all its time in the package jsonschema."""
AVRO_TYPES = {
    "id": "long",
    "customer": "string",
    "item": "string",
    "count": "int",
    "price": "double",
    "at": {"type": "long", "logicalType": "timestamp-micros"},
}
AVRO_FIELDS = [{"name": name, "type": kind} for name, kind in AVRO_TYPES.items()]
AVRO_SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": AVRO_FIELDS})


class Order(BaseModel):
    id: int
    customer: str
    item: str
    count: int
    price: float
    at: datetime


class Run:
    """Each client writes the orders to a new topic, and reads those that the other one has written."""

    def __init__(self, cluster: LocalCluster, form: str, number: int, orders: list[Order]) -> None:
        self._cluster = cluster
        self._is_avro = form == "avro"
        self._orders = orders
        self._our_topic = f"ours-{form}-{number}"
        self._their_topic = f"theirs-{form}-{number}"
        self._their_registry = SchemaRegistryClient({"url": cluster.registry_url})
        self._our_arguments = {
            "bootstrap_servers": cluster.bootstrap_servers,
            "value_type": Order,
            "registry": Registry(cluster.registry_url),
        }

    def costs(self) -> list[float]:
        steps = (self._write_ours, self._write_theirs, self._read_ours, self._read_theirs)
        return [self._cost(step) for step in steps]

    def _cost(self, step: Callable[[], None]) -> float:
        began = time.process_time()
        step()
        return 1e6 * (time.process_time() - began) / len(self._orders)

    def _write_ours(self) -> None:
        schema = AVRO_SCHEMA if self._is_avro else None
        with Producer(**self._our_arguments, value_schema=schema, linger_ms=LINGER_MS) as producer:
            for order in self._orders:
                producer.send(self._our_topic, order)

    def _write_theirs(self) -> None:
        registry = self._their_registry
        if self._is_avro:
            serialize = AvroSerializer(registry, AVRO_SCHEMA, lambda order, _: order.model_dump())
        else:
            schema = json.dumps(Order.model_json_schema())
            serialize = JSONSerializer(schema, registry, lambda order, _: order.model_dump(mode="json"), UNCHECKED)
        settings = {"linger.ms": LINGER_MS, "enable.idempotence": True, "queue.buffering.max.messages": 0}
        producer = confluent_kafka.Producer({"bootstrap.servers": self._cluster.kafka_bootstrap_servers, **settings})
        context = SerializationContext(self._their_topic, MessageField.VALUE)
        for order in self._orders:
            producer.produce(self._their_topic, serialize(order, context))
            producer.poll(0)
        assert producer.flush(120) == 0

    def _read_ours(self) -> None:
        with Consumer(self._their_topic, **self._our_arguments, auto_offset_reset="earliest") as consumer:
            for number, record in enumerate(islice(consumer, len(self._orders))):
                assert record.value.id == number
        assert record.value == self._orders[-1]

    def _read_theirs(self) -> None:
        if self._is_avro:
            deserialize = AvroDeserializer(self._their_registry, from_dict=_from_dict)
        else:
            deserialize = JSONDeserializer(None, _from_dict, self._their_registry, UNCHECKED)
        settings = {"group.id": "typed", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
        consumer = confluent_kafka.Consumer({"bootstrap.servers": self._cluster.kafka_bootstrap_servers, **settings})
        consumer.assign([confluent_kafka.TopicPartition(self._our_topic, 0, confluent_kafka.OFFSET_BEGINNING)])
        context = SerializationContext(self._our_topic, MessageField.VALUE)
        number = 0
        while number < len(self._orders):
            for message in consumer.consume(min(500, len(self._orders) - number), timeout=1):
                order = deserialize(message.value(), context)
                assert order.id == number
                number += 1
        consumer.close()
        assert order == self._orders[-1]


def _from_dict(fields: dict[str, object], _context: SerializationContext) -> Order:
    return Order.model_validate(fields)


def _order(number: int) -> Order:
    at = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(milliseconds=number)
    return Order(id=number, customer=f"customer-{number % 1000}", item="green tea", count=number % 9, price=4.5, at=at)


def main(count: str, *forms: str) -> None:
    orders = [_order(number) for number in range(int(count))]
    gc.freeze()  # a real program does not hold all its orders
    costs = []
    with LocalCluster(1, 1, combined=True, registry=True, spare=False, settings={"num.partitions": 1}) as cluster:
        for form in forms:
            runs = [Run(cluster, form, number, orders).costs() for number in range(RUNS)]
            costs += map(min, zip(*runs, strict=True))
    print(*costs)


if __name__ == "__main__":
    main(*sys.argv[1:])
