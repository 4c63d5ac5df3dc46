#!/usr/bin/env bash
# grpcio 1.86.1 (PyPI): the server of a call can see more `time_remaining()` than the `timeout` that the client has given.
# The client rounds the header grpc-timeout up to three digits. If it has recently sent a timeout on the same connection that
# was up to 3 % longer, it sends that one again, because HPACK has it in its table. The client keeps its own, earlier deadline.
# So a handler that answers just before its deadline answers too late, depending on the calls that came before.
# See TimeoutCompressorImpl::EncodeWith in src/core/ext/transport/chttp2/transport/hpack_encoder.cc of grpc/grpc.
#
# Seen: a timeout of 590 s arrives as 590 s on a new connection, and as 600 s after a call with 600 s
# Exit code 1 if version 1.86.1 behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/env"
"$folder/env/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1
seen=$("$folder/env/bin/python" - <<'PROGRAM'
import asyncio

import grpc


async def tell_time_remaining(request, context):
    return str(context.time_remaining()).encode()


class Telling(grpc.GenericRpcHandler):
    def service(self, details):
        return grpc.unary_unary_rpc_method_handler(tell_time_remaining)


async def last_seen_by_server(address, *timeouts):
    """Makes one call for each timeout on one new connection. Returns the server's view of the last, to 10 seconds."""
    async with grpc.aio.insecure_channel(address, options=[("grpc.use_local_subchannel_pool", 1)]) as channel:
        for timeout in timeouts:
            response = await channel.unary_unary("/a/b")(b"", timeout=timeout)
    return int(round(float(response), -1))


async def main():
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((Telling(),))
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    alone = await last_seen_by_server(address, 590)
    after_longer = await last_seen_by_server(address, 600, 590)
    print(f"a timeout of 590 s arrives as {alone} s on a new connection, and as {after_longer} s after a call with 600 s")
    await server.stop(0)


asyncio.run(main())
PROGRAM
)
echo "$seen"
[ "$seen" = "a timeout of 590 s arrives as 590 s on a new connection, and as 600 s after a call with 600 s" ]
