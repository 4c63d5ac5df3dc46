#!/usr/bin/env bash
# confluent-kafka 2.16.2 (librdkafka 2.16.0): with auto.offset.reset=error, a consumer that is assigned a partition at an
# explicit offset can still get the error "no previously committed offset available" for it.
#
# The error belongs to the assignment before, which had no offset. A new assign() discards the records that were fetched
# for the old one, but not its error. The broker is librdkafka's own mock cluster.
#
# Seen: after an assignment without an offset: _AUTO_OFFSET_RESET, record 0
#       after an assignment at offset 1: record 0
# Exit code 1 if the error is gone, or if a record of the old assignment appears.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2
"$folder/venv/bin/python" - <<'PROGRAM'
import sys
import time

from confluent_kafka import OFFSET_STORED, Consumer, Producer, TopicPartition

producer = Producer({"test.mock.num.brokers": 1, "log_level": 0})
broker = next(iter(producer.list_topics(timeout=10).brokers.values()))
for _ in range(2):
    producer.produce("orders", b"tea", partition=0)
assert producer.flush(30) == 0


def polled_after(first_offset):
    """Returns what the consumer gets up to the first record of its second assignment."""
    settings = {"group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "error"}
    consumer = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", **settings})
    consumer.assign([TopicPartition("orders", 0, first_offset)])
    time.sleep(3)
    consumer.assign([TopicPartition("orders", 0, 0)])
    seen = []
    while "record 0" not in seen and (message := consumer.poll(10)) is not None:
        seen.append(message.error().name() if message.error() else f"record {message.offset()}")
    consumer.close()
    return ", ".join(seen)


without_offset = polled_after(OFFSET_STORED)
with_offset = polled_after(1)
print(f"after an assignment without an offset: {without_offset}")
print(f"after an assignment at offset 1: {with_offset}")
sys.exit((without_offset, with_offset) != ("_AUTO_OFFSET_RESET, record 0", "record 0"))
PROGRAM
