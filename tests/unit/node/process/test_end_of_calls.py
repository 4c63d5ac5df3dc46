"""A node that stops while gRPC calls are open ends without a stack trace."""

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from klamm.node.process.node_main import run_to_the_end

pytestmark = pytest.mark.job("slow")


async def stop_during_a_call(turns: int) -> int:
    """Returns while the method of a cancelled call still needs this many turns of the loop to end."""
    is_called, is_ending = asyncio.Event(), asyncio.Event()

    async def method(_: AsyncIterator[bytes], __: Any) -> None:
        is_called.set()
        try:
            await asyncio.Future()
        finally:
            is_ending.set()
            for _turn in range(turns):
                await asyncio.sleep(0)

    server = grpc.aio.server()
    methods = {"Exchange": grpc.stream_unary_rpc_method_handler(method)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("Raft", methods),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.stream_unary("/Raft/Exchange").future(iter(()))
        await is_called.wait()
        stopping = asyncio.ensure_future(server.stop(0))
        await is_ending.wait()
        call.cancel()
    del stopping
    return turns


def test_whenever_the_node_ends_there_is_no_stack_trace() -> None:
    """In a process of its own, because the servers are left while they stop."""
    done = subprocess.run([sys.executable, "-P", __file__], capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.split() == list("01234567"), done.stderr
    assert "Traceback" not in done.stderr


if __name__ == "__main__":
    for count in range(8):
        print(run_to_the_end(stop_during_a_call(count)))
