"""A short outage ends no stream on which a caller only waits for data, as followers and consumers do."""

import asyncio
import subprocess
import sys

import pytest
from harness.network.lab import CLIENT, Lab
from klamm.transport.channels import client_channel

OUTAGE_S = 4
SERVER = """
import asyncio, sys, grpc
from klamm.transport import channels

async def tick(request, context):
    while True:
        await context.write(b"tick")
        await asyncio.sleep(0.1)

async def main():
    server = getattr(channels, sys.argv[1])()
    methods = {"Tick": grpc.unary_stream_rpc_method_handler(tick)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Clock", methods)])
    port = channels.open_port(server, "0.0.0.0:0")
    await server.start()
    print(port, flush=True)
    await server.wait_for_termination()

asyncio.run(main())
"""


@pytest.mark.parametrize("new_server", ["broker_server", "node_server"])
async def test_a_server_keeps_a_connection_whose_data_is_not_acknowledged_for_a_while(new_server: str) -> None:
    with Lab(1) as lab:
        server = lab.start(1, [sys.executable, "-c", SERVER, new_server], stdout=subprocess.PIPE)
        assert server.stdout is not None
        port = int(server.stdout.readline())
        async with client_channel(f"{lab.address(1)}:{port}") as channel:
            ticks = channel.unary_stream("/Clock/Tick")(b"", timeout=60)
            for _ in range(5):
                assert await ticks.read() == b"tick"
            with lab.break_links(1, CLIENT):
                await asyncio.sleep(OUTAGE_S)
            for _ in range(20):
                assert await ticks.read() == b"tick"
            ticks.cancel()
