#!/usr/bin/env bash
# grpcio 1.86.1 (PyPI): `grpc.keepalive_timeout_ms` does not limit the wait for the response to a keepalive ping. A peer that is
# silent while its kernel still acknowledges is noticed only after `grpc.http2.ping_timeout_ms`, by default a minute. But that
# option also applies to the pings with which gRPC sizes its window, and arriving data does not extend it. So a short one ends a
# healthy download over a slow link, unless `grpc.http2.bdp_probe` is off.
#
# Seen, for a silent peer and for a slow download:
#   keepalive_timeout_ms: DEADLINE_EXCEEDED OK; ping_timeout_ms: UNAVAILABLE UNAVAILABLE; bdp_probe: UNAVAILABLE OK
# Exit code 1 if version 1.86.1 behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/env"
"$folder/env/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1
seen=$(GRPC_VERBOSITY=NONE "$folder/env/bin/python" - <<'PROGRAM'
import asyncio
from contextlib import suppress

import grpc

OPTIONS = [("grpc.keepalive_timeout_ms", 1000), ("grpc.http2.ping_timeout_ms", 1000), ("grpc.http2.bdp_probe", 0)]


async def download(options, falls_silent):
    is_silent = False

    async def respond(request, context):
        nonlocal is_silent
        await asyncio.sleep(0.5)
        is_silent = falls_silent
        return bytes(500_000)

    async def copy(reader, writer):
        while data := await reader.read(10_000):
            if not is_silent:
                writer.write(data)
                await writer.drain()
            await asyncio.sleep(len(data) / 125_000)

    async def forward(reader, writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        with suppress(OSError, asyncio.CancelledError):
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    server = grpc.aio.server()
    handlers = {"b": grpc.unary_unary_rpc_method_handler(respond)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("a", handlers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    relay = await asyncio.start_server(forward, "127.0.0.1", 0)
    address = f"127.0.0.1:{relay.sockets[0].getsockname()[1]}"
    async with grpc.aio.insecure_channel(address, [("grpc.keepalive_time_ms", 2000), *options]) as channel:
        code = await channel.unary_unary("/a/b")(b"", timeout=12).code()
    await server.stop(0)
    return code.name


async def outcomes(options):
    codes = await asyncio.gather(download(options, True), download(options, False))
    return f"{options[-1][0].rpartition('.')[2]}: {' '.join(codes)}"


async def main():
    print(*await asyncio.gather(*(outcomes(OPTIONS[:count]) for count in (1, 2, 3))), sep="; ")


asyncio.run(main())
PROGRAM
)
echo "$seen"
[ "$seen" = "keepalive_timeout_ms: DEADLINE_EXCEEDED OK; ping_timeout_ms: UNAVAILABLE UNAVAILABLE; bdp_probe: UNAVAILABLE OK" ]
