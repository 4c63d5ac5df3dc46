"""Writes and reads some records with kafka-python."""

from harness.waiting import WAIT_MS, WAIT_S
from kafka import KafkaConsumer, KafkaProducer

VALUES = [b"record %d" % number for number in range(10)]


def produce(servers: str, topic: str) -> None:
    """Returns when all in-sync replicas have the records."""
    producer = KafkaProducer(bootstrap_servers=servers, acks="all")
    for sent in [producer.send(topic, value) for value in VALUES]:
        sent.get(timeout=WAIT_S)
    producer.close()


def consume(servers: str, topic: str) -> list[bytes]:
    """Reads as many records as `produce` writes."""
    consumer = KafkaConsumer(
        topic, bootstrap_servers=servers, auto_offset_reset="earliest", consumer_timeout_ms=WAIT_MS
    )
    found = [record.value for _, record in zip(VALUES, consumer, strict=False)]
    consumer.close()
    return found
