#!/usr/bin/env bash
# confluent-kafka 2.16.2 (librdkafka 2.16.0): a consumer that is assigned a partition at an explicit offset can jump to the
# end of the log half a second later, and skip records without any error.
#
# It happens if the partition was given up shortly before, while the consumer was asking for its end (ListOffsets, as for
# auto.offset.reset). The late response is recognized as outdated, but it starts the timer for another query, although the
# partition is stopped, and the next assign() does not stop that timer. A query for the beginning repeats records instead.
# The broker is librdkafka's own mock cluster.
#
# Seen: given up before the response: 2 of 12 records read
#       given up after the response: 12 of 12 records read
# Exit code 1 if the first consumer reads all records, or the second does not.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2
"$folder/venv/bin/python" - <<'PROGRAM'
import sys
import time

from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition

RECORDS = 12
producer = Producer({"test.mock.num.brokers": 1, "test.mock.broker.rtt": 300, "batch.num.messages": 1, "log_level": 0})
broker = next(iter(producer.list_topics(timeout=10).brokers.values()))
for _ in range(RECORDS):
    producer.produce("orders", b"x" * 1000, partition=0)
assert producer.flush(30) == 0


def records_read(given_up_after_s):
    """Each fetch brings one record and takes 0.3 s."""
    settings = {"group.id": "billing", "enable.auto.commit": False, "max.partition.fetch.bytes": 1000}
    consumer = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", **settings})
    consumer.get_watermark_offsets(TopicPartition("orders", 0), timeout=10)  # connects to the leader
    consumer.assign([TopicPartition("orders", 0, OFFSET_END)])
    time.sleep(given_up_after_s)
    consumer.unassign()
    time.sleep(0.4)
    consumer.assign([TopicPartition("orders", 0, 0)])
    messages = consumer.consume(RECORDS, timeout=8)
    consumer.close()
    assert not any(message.error() for message in messages)
    return len(messages)


early, late = records_read(0.1), records_read(0.6)
print(f"given up before the response: {early} of {RECORDS} records read")
print(f"given up after the response: {late} of {RECORDS} records read")
sys.exit(not early < late == RECORDS)
PROGRAM
