#!/usr/bin/env bash
# kafka-python 3.0.13 (PyPI) with its default settings: after a broker has refused one record as too large, the producer
# fails all later records with the same error, also small ones for other topics. Without
# idempotence only the refused record fails.
#
# The broker is the mock cluster inside librdkafka, which needs api_version. A relay puts MESSAGE_TOO_LARGE into the response
# to one request.
#
# Seen: default: refused refused refused; without idempotence: refused ok ok
# Exit code 1 if versions with these pins behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check kafka-python==3.0.13 confluent-kafka==2.16.2
seen=$(timeout 120 "$folder/venv/bin/python" - <<'PROGRAM'
import socket
import socketserver
import struct
import threading

from confluent_kafka import Producer
from kafka import KafkaProducer
from kafka.errors import MessageSizeTooLargeError

PRODUCE, MESSAGE_TOO_LARGE = 0, 10
mock = Producer({"bootstrap.servers": "unused", "test.mock.num.brokers": 1, "log_level": 0})
broker = next(iter(mock.list_topics(timeout=10).brokers.values()))


def read_frame(stream):
    return stream.read(int.from_bytes(stream.read(4), "big"))


def address(port):
    return broker.host.encode() + struct.pack(">i", port)


class Relay(socketserver.StreamRequestHandler):
    def handle(self):
        with socket.create_connection((broker.host, broker.port)) as upstream, upstream.makefile("rb") as responses:
            while request := read_frame(self.rfile):
                upstream.sendall(struct.pack(">i", len(request)) + request)
                response = bytearray(read_frame(responses).replace(address(broker.port), address(port)))
                key, version = struct.unpack_from(">hh", request)
                if key == PRODUCE and b"pictures" in response:
                    # After the topic come the number of partitions and the partition.
                    at = response.index(b"pictures") + len("pictures") + (1 if version >= 9 else 4) + 4
                    struct.pack_into(">hq", response, at, MESSAGE_TOO_LARGE, -1)
                self.wfile.write(struct.pack(">i", len(response)) + response)


socketserver.ThreadingTCPServer.daemon_threads = True
server = socketserver.ThreadingTCPServer((broker.host, 0), Relay)
port = server.server_address[1]
threading.Thread(target=server.serve_forever, daemon=True).start()


def results(**settings):
    producer = KafkaProducer(bootstrap_servers=f"{broker.host}:{port}", api_version=(2, 1), **settings)
    for topic in ("pictures", "orders", "orders"):
        try:
            producer.send(topic, b"small", partition=0).get(timeout=20)
            yield "ok"
        except MessageSizeTooLargeError:
            yield "refused"
    producer.close(timeout=5)


print(f"default: {' '.join(results())}; without idempotence: {' '.join(results(enable_idempotence=False))}")
PROGRAM
)
echo "$seen"
[ "$seen" = "default: refused refused refused; without idempotence: refused ok ok" ]
