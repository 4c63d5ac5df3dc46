#!/usr/bin/env bash
# grpcio 1.86.1 (PyPI): `await channel.close()` of `grpc.aio` returns before the operations of the channel have completed.
# If the event loop is then closed, as by `asyncio.run`, any other loop of the process that uses gRPC gets their completions,
# passes them to the closed loop, and logs a traceback from `PollerCompletionQueue._handle_events` for each.
# The program below closes all that it opens, and its other loop goes on working.
#
# Seen: RuntimeError: Event loop is closed
# Exit code 1 if version 1.86.1 behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/env"
"$folder/env/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1
seen=$("$folder/env/bin/python" - <<'PROGRAM'
import asyncio
import logging

import grpc


async def echo(requests, context):
    async for request in requests:
        yield request


async def client(address):
    async with grpc.aio.insecure_channel(address) as channel:
        calls = [channel.stream_stream("/a/b")() for _ in range(10)]
        for call in calls:
            await call.write(b"message")
            await call.read()


async def main():
    errors = set()
    logging.getLogger("asyncio").addFilter(lambda record: errors.add(record.exc_info[1]))  # in place of printing them
    server = grpc.aio.server()
    methods = {"b": grpc.stream_stream_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("a", methods),))
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    for _ in range(100):
        await asyncio.to_thread(asyncio.run, client(address))
    await server.stop(0)
    print(*sorted({f"{type(error).__name__}: {error}" for error in errors}), sep="; ")


asyncio.run(main())
PROGRAM
)
echo "$seen"
[ "$seen" = "RuntimeError: Event loop is closed" ]
