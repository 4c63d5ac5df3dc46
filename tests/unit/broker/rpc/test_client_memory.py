"""What gRPC clients can make a broker hold: a real server with methods that do nothing, and hostile clients."""

import asyncio
import gzip
import itertools
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any, ClassVar
from unittest.mock import Mock

import grpc
import pytest
from harness.fake_clock import FakeClock
from harness.http2_connection import http2_connection
from harness.kafka_listener import soon
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.listeners import GrpcLimits
from klamm.broker.replication.large_responses import UNREAD_MS_MAX, LargeResponses
from klamm.broker.rpc import client_memory, connection_watch, memory_guard
from klamm.broker.rpc.client_memory import UNREAD_BYTES_MAX, GrpcMemory
from klamm.broker.rpc.connection_watch import UNEXPLAINED_BYTES_MAX, ConnectionWatch, local_addresses
from klamm.broker.rpc.memory_guard import MemoryGuard
from klamm.broker.rpc.produce_stream import ProduceStream
from klamm.node.process.scheduler import running_scheduler
from klamm.proto import broker_pb2, records_pb2
from klamm.proto.broker_pb2 import ProduceRequest, ProduceResponse
from klamm.transport.channels import broker_server, client_channel, open_port
from klamm.transport.pieces import PIECE_BYTES_KEY, is_frame

ECHO, WAIT, LARGE, STREAM = (f"/klamm.v1.Broker/{name}" for name in ("Echo", "Wait", "Large", "ProduceStream"))
OTHER = "127.0.0.2"


class Request:
    def __init__(self, _: bytes) -> None:
        Served.requests.add(self)


class Served:
    requests: ClassVar[weakref.WeakSet[Request]] = weakref.WeakSet()  # of streams

    def __init__(self) -> None:
        self.memory = GrpcMemory(LargeResponses(FakeClock()))
        self.watch = ConnectionWatch(GrpcLimits(), self.memory, has_logins=False)
        self.exits = AsyncExitStack()
        self.port = 0

    async def channel(self) -> Any:
        return await self.exits.enter_async_context(client_channel(f"127.0.0.1:{self.port}"))

    async def by_hand(self) -> Any:
        connection = http2_connection(f"127.0.0.1:{self.port}", window_bytes=0, source=OTHER)
        return await self.exits.enter_async_context(connection)

    async def look(self, resident_bytes: int = 0) -> None:
        await self.watch.look(await local_addresses("127.0.0.1", self.port), 0.0, resident_bytes)


async def run(test: Callable[[Served], Awaitable[None]]) -> None:
    async def echo(request: bytes, _: Any) -> bytes:
        return request

    async def wait(*_: Any) -> None:
        await asyncio.Event().wait()

    async def large(*_: Any) -> bytes:
        return bytes(100_000)

    async def stream(requests: AsyncIterator[Request], _: Any) -> AsyncIterator[bytes]:
        async for request in requests:
            del request
            yield b""

    served = Served()
    server = broker_server(MemoryGuard(served.memory))
    methods: Any = {each.__name__.title(): grpc.unary_unary_rpc_method_handler(each) for each in (echo, wait, large)}
    methods["ProduceStream"] = grpc.stream_stream_rpc_method_handler(stream, Request)
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("klamm.v1.Broker", methods)])
    served.port = open_port(server, "127.0.0.1:0")
    await server.start()
    try:
        async with served.exits, asyncio.timeout(60):
            await test(served)
        await soon(lambda: not served.memory.calls.total)
        assert not served.memory.requests.total and not served.memory.responses.total
    finally:
        await server.stop(0)


@pytest.mark.buffers("grpc_arriving")
@pytest.mark.parametrize("path", [ECHO, STREAM])
async def test_the_connection_with_the_most_unfinished_requests_is_closed(path: str) -> None:
    async def test(served: Served) -> None:
        served.watch.arriving.limit = 100_000
        echo = (await served.channel()).unary_unary(ECHO)
        greedy, modest = await served.by_hand(), await served.by_hand()
        for connection in (greedy, greedy, greedy, modest):
            connection.begin(path, (), 1_000_000, bytes(16_000))
        await echo(bytes(500_000))
        await soon(lambda: served.memory.calls.total == 4)
        while not served.watch.arriving.actions:
            await served.look()
        await soon(lambda: served.memory.calls.total == 1)
        assert served.watch.arriving.held_by(OTHER) < 16_000 and not served.watch.arriving.held_by("127.0.0.1")
        await served.look()
        assert len(served.memory.connections) == 2

    await run(test)


@pytest.mark.job("slow")
@pytest.mark.parametrize("has_counters", [True, False])
async def test_bytes_that_the_estimate_misses_count_once_the_process_has_grown(
    has_counters: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_counters:
        monkeypatch.setattr(connection_watch, "_received_bytes", lambda *_: 0)

    async def test(served: Served) -> None:
        served.watch.arriving.limit = 60_000 if has_counters else 100_000_000
        idle, hiding = (await served.channel()).stream_stream(STREAM)(), await served.by_hand()
        for _ in range(3):
            hiding.begin(ECHO, (), 1_000_000, bytes(16_000))
        for _ in range(60):  # each has far less overhead than it is allowed
            await hiding.call("/klamm.v1.Broker/Echo", ())
        await soon(lambda: served.memory.calls.held_by("127.0.0.1") == 1)
        await served.look()
        await served.look(UNEXPLAINED_BYTES_MAX)
        assert not served.watch.arriving.actions
        await served.look(2 * UNEXPLAINED_BYTES_MAX)
        await soon(lambda: served.memory.calls.total == 1)
        await idle.write(b"")
        assert await idle.read() == b""

    await run(test)


async def test_the_broker_s_own_growth_does_not_withdraw_the_allowance_for_good() -> None:
    async def test(served: Served) -> None:
        served.watch.arriving.limit = 60_000
        await served.look()
        await served.look(2 * UNEXPLAINED_BYTES_MAX)
        busy = await served.by_hand()
        await busy.call(STREAM, ())
        for _ in range(100):
            await busy.call(ECHO, [(name, "x" * 200) for name in "abc"])
        await served.look(2 * UNEXPLAINED_BYTES_MAX)
        assert not served.watch.arriving.actions

    await run(test)


@pytest.mark.parametrize("is_alone", [False, True])
async def test_after_a_long_request_the_next_of_its_user_waits_if_others_are_there(
    is_alone: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(served: Served) -> None:
        echo, other = (await served.channel()).unary_unary(ECHO), await served.by_hand()
        if not is_alone:
            await other.call(ECHO, ())
        with monkeypatch.context() as patched:
            patched.setattr(client_memory, "monotonic", itertools.count(step=0.015).__next__)
            await echo(b"")
        until = served.memory.long_requests.paused_until.get("127.0.0.1", 0.0)
        await echo(b"")
        assert bool(until) != is_alone and asyncio.get_running_loop().time() >= until - 0.001

    await run(test)


async def test_records_overtake_a_call_that_waits_for_its_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Served) -> None:
        requests = running_scheduler().requests
        turn = asyncio.get_running_loop().create_future()
        next_turn = Mock(return_value=turn)
        monkeypatch.setattr(requests, "is_free", lambda: False)
        monkeypatch.setattr(requests, "next_turn", next_turn)
        channel = await served.channel()
        echo = channel.unary_unary(ECHO)(b"a")
        await soon(lambda: next_turn.called)
        stream = channel.stream_stream(STREAM)()
        await stream.write(b"")
        assert await stream.read() == b""
        assert not echo.done()
        turn.set_result(None)
        assert await echo == b"a"

    await run(test)


@pytest.mark.job("slow")
async def test_requests_that_have_arrived_do_not_count_as_arriving() -> None:
    async def test(served: Served) -> None:
        channel = await served.channel()
        stream = channel.stream_stream(STREAM)()
        for size in (*300 * [0], *20 * [1_000_000]):
            await stream.write(bytes(size))
            await stream.read()
            await channel.unary_unary(ECHO)(bytes(size))
        await served.look()
        assert served.watch.places.total == 1 and not served.watch.arriving.total

    await run(test)


@pytest.mark.buffers("grpc_requests")
async def test_a_user_whose_waiting_requests_use_up_its_share_is_refused_further_large_ones() -> None:
    async def test(served: Served) -> None:
        served.memory.requests.limit = 50_000
        channel = await served.channel()
        waiting = [channel.unary_unary(WAIT)(bytes(12_000)) for _ in range(2)]
        await soon(lambda: served.memory.requests.total == 24_000)
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await channel.unary_unary(ECHO)(bytes(12_000))
        assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        await channel.unary_unary(ECHO)(b"a heartbeat")
        await (await served.by_hand()).call(ECHO, (), bytes(12_000))
        assert served.memory.requests.held_by(OTHER) == 12_000
        waiting[0].cancel()
        await soon(lambda: served.memory.requests.held_by("127.0.0.1") == 12_000)

    await run(test)


async def test_an_idle_produce_stream_keeps_no_request() -> None:
    async def test(served: Served) -> None:
        stream = (await served.channel()).stream_stream(STREAM)()
        await stream.write(bytes(100_000))
        await stream.read()
        await soon(lambda: not served.memory.requests.total and not served.requests)

    await run(test)


@pytest.mark.buffers("responses")
async def test_unread_responses_of_any_method_count_over_all_connections_of_a_user() -> None:
    async def test(served: Served) -> None:
        served.memory.responses.limit = 1_000_000
        for _ in range(5):
            await (await served.by_hand()).call(LARGE, ())
        await soon(lambda: served.memory.responses.actions["closed"] == 2)
        await served.look()
        await soon(lambda: served.memory.calls.total == 3)
        assert len(await (await served.channel()).unary_unary(LARGE)(b"")) == 100_000

    await run(test)


async def test_the_responses_that_wait_in_a_produce_stream_count() -> None:
    changes: list[int] = []

    async def requests() -> AsyncIterator[ProduceRequest]:
        for _ in range(3):
            request = ProduceRequest()
            request.partitions.add(topic="x" * 100_000)
            yield request

    unused: Any = None
    stream = ProduceStream(
        check=lambda _: None,
        admit=lambda _: None,
        join=unused,
        start=lambda _: asyncio.sleep(0, []),
        response=lambda *_: ProduceResponse(),
        in_flight_max=9,
        count_unsent=changes.append,
    )
    await stream.read(requests())
    assert sum(changes) > 300_000
    assert len([each async for each in stream.responses()]) == 3 and sum(changes) < 200_000
    stream.close()
    assert not sum(changes)


def test_a_connection_waits_while_its_responses_are_unread_and_others_do_not() -> None:
    async def main(_: VirtualLoop) -> None:
        memory = GrpcMemory(LargeResponses(FakeClock()))
        slow, served, releases = memory.of("ipv4:127.0.0.1:1"), list[int](), list[Callable[[], None]]()

        async def ask(number: int) -> None:
            await slow.admit()
            releases.append(slow.hold(UNREAD_BYTES_MAX * 6 // 10))
            served.append(number)

        tasks = [asyncio.create_task(ask(number)) for number in range(6)]
        await asyncio.sleep(1)
        assert served == [0, 1]
        await asyncio.wait_for(memory.of("ipv4:127.0.0.1:2").admit(), 1)
        releases.pop()()
        await asyncio.sleep(1)
        assert served == [0, 1, 2]
        tasks[3].cancel()
        releases.pop()()
        releases.pop()()
        await asyncio.wait(tasks)
        assert served == [0, 1, 2, 4, 5]

    run_virtual(main)


def test_a_user_with_many_unread_responses_waits_and_in_the_end_loses_its_stalled_connections() -> None:
    async def main(_: VirtualLoop) -> None:
        memory = GrpcMemory(LargeResponses(FakeClock()))
        port = 1
        while not (connection := memory.of(f"ipv4:127.0.0.1:{port}")).is_full:
            connection.hold(UNREAD_BYTES_MAX)
            await asyncio.sleep(0.01)
            port += 1
        waiting = asyncio.create_task(connection.admit())
        await asyncio.wait_for(memory.of(f"ipv4:{OTHER}:1").admit(), 1)
        await asyncio.sleep(UNREAD_MS_MAX / 1000 - 1)
        assert not waiting.done() and not memory.expelled
        reading = memory.of("ipv4:127.0.0.1:1")
        reading.hold(1)()
        await waiting
        assert reading.peer not in memory.expelled
        assert memory.responses.total == UNREAD_BYTES_MAX + memory.responses.limit // 4

    run_virtual(main)


def test_a_small_stalled_connection_does_not_stop_its_user_forever_while_others_leave_little_free() -> None:
    async def main(_: VirtualLoop) -> None:
        memory = GrpcMemory(LargeResponses(FakeClock()))
        responses = memory.responses
        for number in range(31):
            responses.set(Mock(idle_since=asyncio.get_running_loop().time), f"user-{number}", responses.limit // 32)
        stalled = memory.of("ipv4:127.0.0.1:1")
        stalled.hold(responses.limit // 64)
        await asyncio.wait_for(memory.of("ipv4:127.0.0.1:2").admit(), UNREAD_MS_MAX / 1000 + 1)
        assert list(memory.expelled) == [stalled.peer]
        assert responses.actions["closed"] == 1

    run_virtual(main)


def test_calls_that_wait_for_their_turn_cause_no_work_until_it_comes() -> None:
    async def main(_: VirtualLoop) -> None:
        memory = GrpcMemory(LargeResponses(FakeClock()))
        responses = memory.responses
        slow = Mock(idle_since=Mock(side_effect=asyncio.get_running_loop().time))
        responses.set(slow, "127.0.0.1", responses.limit // 2)
        calls = [asyncio.create_task(memory.of("ipv4:127.0.0.1:1").admit()) for _ in range(100)]
        await asyncio.sleep(5)
        assert responses.actions["paused"] == len(calls)
        assert slow.idle_since.call_count < len(calls)
        responses.release(slow)
        responses.settle()
        await asyncio.gather(*calls)

    run_virtual(main)


@pytest.mark.parametrize("compression", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_a_compressed_request_is_served_and_counts_with_its_full_size(compression: grpc.Compression) -> None:
    async def test(served: Served) -> None:
        channel, text = await served.exits.enter_async_context(plain_channel(served, compression)), b"a" * 2_000_000
        assert await channel.unary_unary(ECHO)(text) == text
        stream = channel.stream_stream(STREAM)(iter([text, b"a"]))
        assert [each async for each in stream] == [b"", b""]
        await soon(lambda: not served.memory.requests.total)
        waiting = channel.unary_unary(WAIT)(text)
        await soon(lambda: served.memory.requests.total == len(text))
        assert served.memory.connections and all(c.message_bytes < 100_000 for c in served.memory.connections.values())
        served.memory.requests.limit = 3 * len(text)
        with pytest.raises(grpc.aio.AioRpcError, match="take too much memory"):
            await channel.unary_unary(ECHO)(text)
        waiting.cancel()

    await run(test)


def plain_channel(served: Served, compression: grpc.Compression | None = None) -> Any:
    return grpc.aio.insecure_channel(f"127.0.0.1:{served.port}", compression=compression)


@pytest.mark.parametrize(
    ("message", "code"),
    [
        (gzip.compress(bytes(10_001)), grpc.StatusCode.RESOURCE_EXHAUSTED),
        (gzip.compress(bytes(10_000))[:-9], grpc.StatusCode.INVALID_ARGUMENT),
        (b"\x1f is not gzip", grpc.StatusCode.INVALID_ARGUMENT),
    ],
    ids=["too large", "incomplete", "damaged"],
)
async def test_what_cannot_be_decompressed_is_refused(
    message: bytes, code: grpc.StatusCode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory_guard, "GRPC_MESSAGE_BYTES_MAX", 10_000)

    async def test(served: Served) -> None:
        channel = await served.channel()
        assert await channel.unary_unary(ECHO)(message).code() is code
        assert await channel.stream_stream(STREAM)(iter([message])).code() is code

    await run(test)


def test_no_request_begins_like_a_compressed_one() -> None:
    """Deflate begins with the tag of a number in field 15."""
    for service in (
        *broker_pb2.DESCRIPTOR.services_by_name.values(),
        *records_pb2.DESCRIPTOR.services_by_name.values(),
    ):
        for method in service.methods:
            field = method.input_type.fields_by_number.get(15)
            assert field is None or field.type in (field.TYPE_STRING, field.TYPE_BYTES, field.TYPE_MESSAGE), method.name


async def test_the_pieces_of_an_unfinished_request_count_against_the_budget() -> None:
    async def test(served: Served) -> None:
        served.memory.requests.limit = 200_000
        call = (await served.channel()).stream_stream(STREAM)(metadata=((PIECE_BYTES_KEY, "10000"),))
        await call.write(b"\x00" + (1_000_000).to_bytes(4))
        await call.write(b"\x01" + bytes(50_000))
        assert is_frame(await call.read())  # a receipt
        assert served.memory.requests.total == 50_000
        await call.write(b"\x01" + bytes(200_000))
        assert await call.code() is not grpc.StatusCode.OK
        assert "too much memory" in await call.details()

    await run(test)
