#!/usr/bin/env bash
# confluent-kafka 2.16.2: if a call of the library fails inside a delivery callback, Producer.poll() raises the bare
# KafkaError instead of a KafkaException. Neither `except KafkaException` nor `except BaseException` catches it.
#
# A consumer that calls store_offsets() when its output is delivered meets this after a rebalance has taken the partition.
# Catch KafkaException inside the callback. No broker is needed here: the record times out, and nothing is assigned.
#
# Seen: outside a callback: caught as KafkaException
#       inside a callback: passed `except BaseException` as KafkaError
# Exit code 1 if both are caught.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2
"$folder/venv/bin/python" - <<'PROGRAM'
import sys

from confluent_kafka import Consumer, Producer, TopicPartition

consumer = Consumer({"group.id": "billing", "enable.auto.offset.store": False, "log_level": 0})
producer = Producer({"message.timeout.ms": 10, "linger.ms": 0, "log_level": 0})


def store(*_):
    consumer.store_offsets(offsets=[TopicPartition("orders", 0, 1)])


def store_on_delivery():
    producer.produce("invoices", b"1", on_delivery=store)
    while len(producer):
        producer.poll(0.5)


def outcome(function):
    try:
        try:
            function()
        except BaseException as error:
            return f"caught as {type(error).__name__}"
    except:
        return f"passed `except BaseException` as {sys.exc_info()[0].__name__}"
    return "no error"


outside, inside = outcome(store), outcome(store_on_delivery)
print(f"outside a callback: {outside}")
print(f"inside a callback: {inside}")
sys.exit(not inside.startswith("passed"))
PROGRAM
