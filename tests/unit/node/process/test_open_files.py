"""A broker raises its own limit on open files, and lets no stranger use them up."""

import asyncio
import resource
import subprocess
import sys
from collections.abc import Callable

import grpc.aio
import pytest
from klamm.node.process.open_files import grpc_connections_max, node_connections_max
from klamm.transport import channels


def test_the_limit_of_open_files_is_raised_to_what_is_allowed() -> None:
    code = """
import resource
_, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (256, min(hard, 2000)))
from klamm.node.process.open_files import raise_open_files_limit
raise_open_files_limit()
raise_open_files_limit()
print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""
    response = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60)
    soft, hard = response.stdout.split()
    assert soft == hard
    assert int(soft) > 256


@pytest.mark.parametrize(
    ("open_files", "of_clients", "of_nodes"),
    [
        (100, 64, 256),
        (65_536, 16_384, 4_096),
        (2**30, 1_000_000, 1_000_000),
        (resource.RLIM_INFINITY, None, None),
    ],
)
def test_grpc_gets_a_part_of_them(
    open_files: int, of_clients: int | None, of_nodes: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (open_files, open_files))
    assert (grpc_connections_max(), node_connections_max()) == (of_clients, of_nodes)


@pytest.mark.parametrize("make", [channels.broker_server, channels.node_server, channels.controller_server])
async def test_silent_connections_leave_file_descriptors_for_others(make: Callable[..., grpc.aio.Server]) -> None:
    """Strangers need no login to open them. Older versions of gRPC ignore the limit, and only end them in time."""

    server = make(connections_max=2)
    port = channels.open_port(server, "127.0.0.1:0")
    await server.start()
    opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(5)]
    ended = [asyncio.ensure_future(reader.read()) for reader, _ in opened]
    try:
        async with asyncio.timeout(20):
            for number in range(3):
                done, _ = await asyncio.wait(ended, return_when=asyncio.FIRST_COMPLETED)
                assert done, number
                ended = [each for each in ended if each not in done]
                if len(ended) == 2:
                    break
        assert len(ended) == 2
    finally:
        for _, writer in opened:
            writer.close()
        await server.stop(0)
