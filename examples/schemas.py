"""Writes Avro records, changes their schema, has a bad change refused, and reads old and new records alike.

It needs a cluster with a schema registry: `make cluster-up UP_OPTIONS=--registry`.
"""

import json
import os
import uuid

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

SERVERS = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094")
REGISTRY_URL = os.environ.get("KLAMM_REGISTRY_URL", "http://127.0.0.1:8081")
TOPIC = f"schemas-orders-{uuid.uuid4().hex[:6]}"  # each run begins with a first version
CONTEXT = SerializationContext(TOPIC, MessageField.VALUE)

ITEM = {"name": "item", "type": "string"}
QUANTITY = {"name": "quantity", "type": "int", "default": 1}
PRICE = {"name": "price", "type": "int"}


def order_schema(*fields):
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def write(schema, order):
    # The serializer registers the schema under the subject "<topic>-value", and puts its id before the data.
    value = AvroSerializer(registry, schema)(order, CONTEXT)
    producer.produce(TOPIC, value, key=b"Ada")
    print(f"wrote {order} with version {registry.get_versions(f'{TOPIC}-value')[-1]}")


registry = SchemaRegistryClient({"url": REGISTRY_URL})
producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})

write(order_schema(ITEM), {"item": "lamp"})
write(order_schema(ITEM, QUANTITY), {"item": "chair", "quantity": 4})
try:
    write(order_schema(ITEM, QUANTITY, PRICE), {"item": "desk", "quantity": 1, "price": 90})
except SchemaRegistryError as error:  # a reader with this schema would find no price in the first two records
    print(f"refused: {error.error_message}")
if producer.flush(30):
    raise SystemExit(f"the cluster at {SERVERS} has not taken the records")

# The deserializer gets the schema of each record by its id, and fills in the defaults of its own.
deserialize = AvroDeserializer(registry, order_schema(ITEM, QUANTITY))
consumer = Consumer({"bootstrap.servers": SERVERS, "group.id": TOPIC, "auto.offset.reset": "earliest"})
consumer.subscribe([TOPIC])
for message in consumer.consume(2, timeout=30):
    if message.error():
        raise SystemExit(message.error())
    print(f"read {deserialize(message.value(), CONTEXT)}")
consumer.close()
