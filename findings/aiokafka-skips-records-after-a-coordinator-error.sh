#!/usr/bin/env bash
# aiokafka 0.15.0 (PyPI): if the group coordinator answers OffsetFetch with an error for the whole response, such as
# COORDINATOR_LOAD_IN_PROGRESS while a broker restarts, the consumer takes that for "nothing committed". With the default
# auto_offset_reset it starts at the end of the log, and skips the records after the group's committed offset.
#
# The broker is the mock cluster inside librdkafka. A relay puts the error into one response, in the form that Kafka gives it.
#
# Seen: committed 2 of 8; starts at 2 without the error, at 8 with it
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

from aiokafka import AIOKafkaConsumer, TopicPartition
from confluent_kafka import Producer

OFFSET_FETCH, COORDINATOR_LOAD_IN_PROGRESS = 9, 14
ORDERS = TopicPartition("orders", 0)
mock = Producer({"bootstrap.servers": "unused", "test.mock.num.brokers": 1, "log_level": 0})
for number in range(8):
    mock.produce("orders", str(number), partition=0)
mock.flush(10)
broker = next(iter(mock.list_topics(timeout=10).brokers.values()))
errors = []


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
            key, version = struct.unpack_from(">hh", request)
            if key == OFFSET_FETCH and errors:
                assert 3 <= version <= 5, version
                response = response[:4] + struct.pack(">iih", 0, 0, errors.pop())  # no throttle, no topics
            client_writer.write(struct.pack(">i", len(response)) + response)


async def main():
    server = await asyncio.start_server(relay, broker.host, 0)
    servers = f"{broker.host}:{server.sockets[0].getsockname()[1]}"

    def consumer():
        made = AIOKafkaConsumer(bootstrap_servers=servers, group_id="billing", enable_auto_commit=False)
        made.assign([ORDERS])
        return made

    async def first_position():
        async with consumer() as each:
            return await each.position(ORDERS)

    async with consumer() as first:
        await first.commit({ORDERS: 2})
    without = await first_position()
    errors.append(COORDINATOR_LOAD_IN_PROGRESS)
    print(f"committed 2 of 8; starts at {without} without the error, at {await first_position()} with it")


asyncio.run(main())
PROGRAM
)
echo "$seen"
[ "$seen" = "committed 2 of 8; starts at 2 without the error, at 8 with it" ]
