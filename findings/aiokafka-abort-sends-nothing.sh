#!/usr/bin/env bash
# aiokafka 0.15.0 (PyPI): after GROUP_AUTHORIZATION_FAILED for send_offsets_to_transaction(), abort_transaction() returns
# without sending EndTxn. The transaction stays open at the broker, so the producer's next commit also commits the records
# that the program has aborted.
#
# The broker is the mock cluster inside librdkafka. A relay puts the error into one response, and notes what is sent.
#
# Seen: sent: record, record, commit
# Exit code 1 if versions with these pins behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check aiokafka==0.15.0 confluent-kafka==2.16.2
seen=$(timeout 120 "$folder/venv/bin/python" - <<'PROGRAM'
import asyncio
import struct
from contextlib import closing, suppress

from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import GroupAuthorizationFailedError
from confluent_kafka import Producer

PRODUCE, ADD_OFFSETS_TO_TXN, END_TXN = 0, 25, 26
GROUP_AUTHORIZATION_FAILED = 30
ORDERS = TopicPartition("orders", 0)
mock = Producer({"bootstrap.servers": "unused", "test.mock.num.brokers": 1, "log_level": 0})
broker = next(iter(mock.list_topics(timeout=10).brokers.values()))
sent = []


async def read_frame(reader):
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


def address(port):
    return broker.host.encode() + struct.pack(">i", port)


async def relay(client_reader, client_writer):
    reader, writer = await asyncio.open_connection(broker.host, broker.port)
    own_port = client_writer.get_extra_info("sockname")[1]
    with closing(writer), closing(client_writer), suppress(EOFError, ConnectionError, asyncio.CancelledError):
        while True:
            request = await read_frame(client_reader)
            writer.write(struct.pack(">i", len(request)) + request)
            response = (await read_frame(reader)).replace(address(broker.port), address(own_port))
            key = int.from_bytes(request[:2], "big")
            if key == ADD_OFFSETS_TO_TXN:
                response = response[:8] + struct.pack(">h", GROUP_AUTHORIZATION_FAILED) + response[10:]
            elif key in (PRODUCE, END_TXN):
                sent.append("record" if key == PRODUCE else "commit" if request[-1] else "abort")
            client_writer.write(struct.pack(">i", len(response)) + response)


async def main():
    server = await asyncio.start_server(relay, broker.host, 0)
    servers = f"{broker.host}:{server.sockets[0].getsockname()[1]}"
    async with AIOKafkaProducer(bootstrap_servers=servers, transactional_id="billing-1") as producer:
        await producer.begin_transaction()
        await producer.send_and_wait("orders", b"aborted", partition=0)
        try:
            await producer.send_offsets_to_transaction({ORDERS: 1}, "billing")
        except GroupAuthorizationFailedError:
            await producer.abort_transaction()
        async with producer.transaction():
            await producer.send_and_wait("orders", b"committed", partition=0)
    print("sent:", ", ".join(sent))


asyncio.run(main())
PROGRAM
)
echo "$seen"
[ "$seen" = "sent: record, record, commit" ]
