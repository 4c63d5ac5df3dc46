"""A channel to a host name finds a server that has moved while the channel was not in use."""

import asyncio

import grpc
import grpc.aio
from harness.waiting import WAIT_S
from klamm.transport.renewed_channel import RenewedChannel


async def start_server(name: bytes) -> tuple[grpc.aio.Server, int]:
    async def say_name(request: bytes, context: object) -> bytes:
        return name

    methods = {"Name": grpc.unary_unary_rpc_method_handler(say_name)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    return server, port


async def test_the_first_call_after_a_lost_connection_goes_to_the_new_address() -> None:
    old_server, old_port = await start_server(b"old")
    new_server, new_port = await start_server(b"new")
    ports = iter([old_port, new_port])

    def look_up_and_open(stores: object, fallback: object) -> grpc.aio.Channel:
        return grpc.aio.insecure_channel(f"127.0.0.1:{next(ports)}")

    async with asyncio.timeout(WAIT_S), RenewedChannel("pod:9192", None, look_up_and_open) as channel:
        ask_name = channel.unary_unary("/Test/Name")
        assert await ask_name(b"") == b"old"
        assert await ask_name(b"") == b"old"

        await old_server.stop(None)
        await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        assert await ask_name(b"") == b"new"
    await new_server.stop(None)
