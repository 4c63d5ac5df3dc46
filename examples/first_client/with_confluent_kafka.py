"""Writes three records and reads them, with confluent-kafka (`pip install confluent-kafka`)."""

import os

from confluent_kafka import Consumer, KafkaException, Producer

# One address is enough: the client learns the others from that broker.
SERVERS = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094")
TOPIC = "hello-confluent-kafka"  # the first record creates it
NAMES = ["Ada", "Grace", "Linus"]


def report(error, record):
    if error:
        raise KafkaException(error)
    print(f"wrote partition {record.partition()}, offset {record.offset()}")


# Without idempotence, which is off by default in this library, a retry can write a record twice.
producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})
for name in NAMES:
    producer.produce(TOPIC, key=name, value=f"Hello, {name}", on_delivery=report)  # only puts it into a buffer
producer.flush()  # waits for the cluster, and calls `report` for each record

# The cluster remembers how far a group has read. A new group begins where `auto.offset.reset` says.
consumer = Consumer({"bootstrap.servers": SERVERS, "group.id": "hello-confluent", "auto.offset.reset": "earliest"})
consumer.subscribe([TOPIC])
for _ in NAMES:  # a service would go on forever: `while True:`
    record = consumer.poll()
    if record.error():
        raise KafkaException(record.error())
    print(f"read partition {record.partition()}, offset {record.offset()}: {record.value().decode()}")
consumer.close()  # commits the offsets, so the next run reads only its own records
