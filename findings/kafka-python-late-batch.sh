#!/usr/bin/env bash
# kafka-python 3.0.13 (PyPI) with idempotence: when a batch that was sent runs out of delivery_timeout_ms, the producer asks
# for a new producer id, where KIP-360 would raise the epoch of the old one. A broker then cannot tell that both are one
# producer. So if the network delivers the abandoned request late, its records are appended after those that were sent later.
#
# The broker is the mock cluster inside librdkafka, which needs api_version. A relay keeps each request with the first
# record and closes its connection. It delivers one of them after the second record was acknowledged.
#
# Seen: first: KafkaTimeoutError; producer ids: 2; epochs: 0 0; log: second first
# Exit code 1 if versions with these pins behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check kafka-python==3.0.13 confluent-kafka==2.16.2
seen=$(timeout 120 "$folder/venv/bin/python" - <<'PROGRAM'
import logging
import socket
import socketserver
import struct
import threading

from confluent_kafka import Consumer, Producer, TopicPartition
from kafka import KafkaProducer

logging.disable()
PRODUCE = b"\0\0"
mock = Producer({"bootstrap.servers": "unused", "test.mock.num.brokers": 1, "log_level": 0})
broker = next(iter(mock.list_topics("orders", timeout=10).brokers.values()))
held = []
writers = {}


def read_frame(stream):
    return stream.read(int.from_bytes(stream.read(4), "big"))


def framed(data):
    return struct.pack(">i", len(data)) + data


def address(port):
    return broker.host.encode() + struct.pack(">i", port)


def writer_of(request):
    """Returns the producer id and the epoch of the only batch."""
    batch = request.index(b"orders") + len("orders") + 12  # the number of partitions, the partition and the size
    return struct.unpack_from(">qh", request, batch + 43)


class Relay(socketserver.StreamRequestHandler):
    def handle(self):
        with socket.create_connection((broker.host, broker.port)) as upstream, upstream.makefile("rb") as responses:
            while request := read_frame(self.rfile):
                if request.startswith(PRODUCE):
                    is_first = b"first" in request
                    writers.setdefault(is_first, writer_of(request))
                    if is_first:
                        held.append(request)
                        return
                upstream.sendall(framed(request))
                self.wfile.write(framed(read_frame(responses).replace(address(broker.port), address(port))))


socketserver.ThreadingTCPServer.daemon_threads = True
server = socketserver.ThreadingTCPServer((broker.host, 0), Relay)
port = server.server_address[1]
threading.Thread(target=server.serve_forever, daemon=True).start()

timeouts = {"request_timeout_ms": 2000, "delivery_timeout_ms": 5000}
producer = KafkaProducer(bootstrap_servers=f"{broker.host}:{port}", api_version=(2, 1), enable_idempotence=True, **timeouts)
try:
    producer.send("orders", b"first", partition=0).get(timeout=30)
except Exception as error:
    first = type(error).__name__
producer.send("orders", b"second", partition=0).get(timeout=30)

with socket.create_connection((broker.host, broker.port)) as late, late.makefile("rb") as responses:
    late.sendall(framed(held[0]))
    read_frame(responses)

consumer = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": "reader", "log_level": 0})
consumer.assign([TopicPartition("orders", 0, 0)])
log = " ".join(message.value().decode() for message in consumer.consume(2, timeout=10))
ids, epochs = zip(*writers.values())
print(f"first: {first}; producer ids: {len(set(ids))}; epochs: {' '.join(map(str, epochs))}; log: {log}")
PROGRAM
)
echo "$seen"
[ "$seen" = "first: KafkaTimeoutError; producer ids: 2; epochs: 0 0; log: second first" ]
