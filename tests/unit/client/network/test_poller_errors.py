"""Clients on several event loops of one process. Each program has its own interpreter, so that its stderr can be read
and gRPC's poller has seen no other test.
"""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from klamm.client.network.poller_errors import ignore_harmless_poller_errors

_PROGRAM = """
import asyncio, sys, threading
import grpc, uvloop
from harness.fake_broker import FakeCluster
from klamm.client import AsyncConsumer, AsyncProducer, Producer
from klamm.client.network.loop_thread import loop_thread

cluster = loop_thread().run(FakeCluster(1).start())
cluster.create_topic("t", 1)
servers = cluster.bootstrap_servers
left_open, watches = [], []

async def async_clients():
    async with (
        AsyncProducer(bootstrap_servers=servers) as producer,
        AsyncConsumer("t", bootstrap_servers=servers, auto_offset_reset="earliest") as consumer,
    ):
        await (await producer.send("t", b"x"))
        assert await consumer.poll(30_000)

async def own_channel():
    # Its watches end when the channel connects. `connect` makes it do that, after this loop has closed.
    channel = grpc.aio.insecure_channel(servers.split(",")[0])
    left_open.append(channel)
    for _ in range(20):
        watches.append(asyncio.ensure_future(channel.wait_for_state_change(channel.get_state())))
    await asyncio.sleep(0)

def connect():
    for channel in left_open:
        channel.get_state(try_to_connect=True)

async def with_own_handler():
    asyncio.get_running_loop().set_exception_handler(lambda _, context: print(context, file=sys.stderr))
    async with AsyncProducer(bootstrap_servers=servers) as producer:
        await (await producer.send("t", b"x"))
        # The blocking clients' loop stands still, so this one gets all events.
        stands, resume = threading.Event(), threading.Event()
        loop_thread().loop.call_soon_threadsafe(lambda: (stands.set(), resume.wait()))
        stands.wait()
        connect()
        async with grpc.aio.insecure_channel("127.0.0.1:1") as refused:
            await refused.wait_for_state_change(refused.get_state(try_to_connect=True))
        resume.set()
        await (await producer.send("t", b"x"))
"""
_ORDERS = {
    "a blocking client outlives asyncio clients": """
with Producer(bootstrap_servers=servers) as producer:
    for new_loop in (asyncio.new_event_loop, uvloop.new_event_loop) * 3:
        producer.send("t", b"x").get(30)
        with asyncio.Runner(loop_factory=new_loop) as runner:
            runner.run(async_clients())
    producer.send("t", b"x").get(30)
""",
    "a blocking client outlives a channel of the program": """
with Producer(bootstrap_servers=servers) as producer:
    producer.send("t", b"x").get(30)
    asyncio.run(own_channel())
    connect()
    for _ in range(20):
        producer.send("t", b"x").get(30)
""",
    "one loop after the other": """
asyncio.run(own_channel())
for _ in range(3):
    asyncio.run(async_clients())
    connect()
""",
    "a later loop has an exception handler": """
asyncio.run(own_channel())
asyncio.run(with_own_handler())
""",
}


@pytest.mark.parametrize("order", _ORDERS)
@pytest.mark.job("slow")
def test_events_of_a_closed_loop_print_nothing_and_delay_no_others(order: str) -> None:
    paths = [str(Path(__file__).parents[3]), *filter(None, [os.environ.get("PYTHONPATH")])]
    ended = subprocess.run(
        [sys.executable, "-c", _PROGRAM + _ORDERS[order]],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(paths), "GRPC_VERBOSITY": "NONE"},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.parametrize("error", [RuntimeError("Event loop is closed"), BlockingIOError(), ValueError()], ids=repr)
async def test_errors_of_other_code_are_still_reported(error: Exception, caplog: pytest.LogCaptureFixture) -> None:
    handled: list[dict[str, Any]] = []

    def fail() -> None:
        raise error

    loop = asyncio.get_running_loop()
    for handler in (None, lambda _, context: handled.append(context)):
        loop.set_exception_handler(handler)
        ignore_harmless_poller_errors(loop)
        installed = loop.get_exception_handler()
        ignore_harmless_poller_errors(loop)
        assert loop.get_exception_handler() is installed
        loop.call_soon(fail)
        await asyncio.sleep(0)
    assert [record.exc_info[1] for record in caplog.records if record.exc_info] == [error]
    assert [context["exception"] for context in handled] == [error]
