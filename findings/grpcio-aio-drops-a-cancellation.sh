#!/usr/bin/env bash
# grpcio 1.86.1 (PyPI): if a stream of `grpc.aio` fails in the moment in which the task in its first `read` is cancelled, the
# task gets the AioRpcError of the call, and never a CancelledError. `Task.cancel` has returned True, and `Task.cancelling` is 1.
# So a loop that repeats failed calls does not notice that it was cancelled. Unary calls did not show this.
#
# Seen: stream
# Exit code 1 if version 1.86.1 behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/env"
"$folder/env/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1
seen=$("$folder/env/bin/python" - <<'PROGRAM'
import asyncio

import grpc


async def unary(channel):
    await channel.unary_unary("/a/b")(b"")


async def stream(channel):
    await channel.stream_stream("/a/b")().read()


async def is_dropped(call, channel, turns):
    task = asyncio.create_task(call(channel))
    for _ in range(turns):
        await asyncio.sleep(0)
    was_running = task.cancel()
    (outcome,) = await asyncio.gather(task, return_exceptions=True)
    return was_running and isinstance(outcome, grpc.aio.AioRpcError)


async def main():
    server = grpc.aio.server()  # without methods, so every call fails
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    async with grpc.aio.insecure_channel(address) as channel:
        await channel.channel_ready()
        tries = [(call, turns % 100) for turns in range(3000) for call in (unary, stream)]
        print(*sorted({call.__name__ for call, turns in tries if await is_dropped(call, channel, turns)}))
    await server.stop(0)


asyncio.run(main())
PROGRAM
)
echo "$seen"
[ "$seen" = "stream" ]
