"""Writes three records and reads them, with kafka-python (`pip install kafka-python`)."""

import os

from kafka import KafkaConsumer, KafkaProducer

# One address is enough: the client learns the others from that broker.
SERVERS = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094")
TOPIC = "hello-kafka-python"  # the first record creates it
NAMES = ["Ada", "Grace", "Linus"]

# `send` only puts a record into a buffer. `get` waits until the cluster has it, and raises an error if that fails.
producer = KafkaProducer(bootstrap_servers=SERVERS)
for name in NAMES:
    written = producer.send(TOPIC, key=name.encode(), value=f"Hello, {name}".encode()).get()
    print(f"wrote partition {written.partition}, offset {written.offset}")
producer.close()

# The cluster remembers how far a group has read. A new group begins where `auto_offset_reset` says.
consumer = KafkaConsumer(TOPIC, bootstrap_servers=SERVERS, group_id="hello-kafka-python", auto_offset_reset="earliest")
for _ in NAMES:  # a service would go on forever: `for record in consumer:`
    record = next(consumer)
    print(f"read partition {record.partition}, offset {record.offset}: {record.value.decode()}")
consumer.close()  # commits the offsets, so the next run reads only its own records
