"""Connections of the Kafka listener over real sockets: order of answers, limits, and misbehaving clients."""

import asyncio
import logging
import socket
import struct
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace
from typing import Any, cast

import pytest
from harness.fake_clock import FakeClock
from harness.kafka_client import KafkaClient, decode_response, encode_header
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, LISTEN, Serving, handlers, run_as_a_broker_does, serving, soon
from harness.metadata_cluster import MetadataCluster
from klamm.broker.access.unsent_responses import UnsentResponses
from klamm.broker.kafka import connection, connection_limits, dispatch, route
from klamm.broker.kafka.listener import KafkaListener
from klamm.broker.kafka.table import APIS
from klamm.broker.kafka.typed.heartbeat import HeartbeatResponse
from klamm.broker.kafka.typed.sync_group import SyncGroupResponse
from klamm.broker.listeners import KafkaConfig, ListenerConfig
from klamm.broker.replication.large_responses import UNREAD_MS_MAX, LargeResponses
from klamm.node.process import scheduler
from klamm.node.settings.node_config import Address
from klamm.proto.errors import ErrorCode, KafkaError
from klamm.proto.identifiers import USUAL_BATCH_BYTES_MAX

_ZERO = timedelta(0)


def run(test: Any, **config: Any) -> None:
    """Runs a test on a listener over a broker without replicas."""

    async def main() -> None:
        cluster = MetadataCluster()
        cluster.become_controller()
        async with serving(Handlers(cluster).broker, replace(LISTEN, **config)) as served:
            await test(served)

    run_as_a_broker_does(main())


def heartbeat(served: Serving, client: KafkaClient, member: str = "m") -> int:
    return client.send("heartbeat", 3, group_id="g", generation_id=1, member_id=member, group_instance_id=None)


class Parked:
    """A handler of Heartbeat that answers when the test says so; the member "now" gets its answer at once."""

    def __init__(self) -> None:
        self.waiting: dict[str, asyncio.Future[None]] = {}
        self.begun: list[str] = []
        self.cancelled: list[str] = []

    def __call__(self, request: Any, context: Any) -> Any:
        self.begun.append(request.member_id)
        response = HeartbeatResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE)
        return response if request.member_id == "now" else self._wait(request.member_id, response)

    async def _wait(self, member: str, response: Any) -> Any:
        future = self.waiting[member] = asyncio.get_running_loop().create_future()
        try:
            await future
        except asyncio.CancelledError:
            self.cancelled.append(member)
            raise
        return response


# --- order -----------------------------------------------------------------------------------------------------


def test_a_request_begins_when_those_ahead_of_it_are_answered() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as other:
            sent = [heartbeat(served, client, member) for member in ("a", "now", "b")]
            await soon(lambda: "a" in parked.waiting)
            # A waiting request does not delay other connections.
            await other.call("heartbeat", 3, group_id="g", generation_id=1, member_id="now", group_instance_id=None)
            assert parked.begun == ["a", "now"]
            parked.waiting["a"].set_result(None)
            await soon(lambda: "b" in parked.waiting)
            parked.waiting["b"].set_result(None)
            assert [(await client.receive())[0] for _ in sent] == sent

    with handlers(heartbeat=parked):
        run(test)


def test_many_requests_at_once_leave_others_their_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    parked = Parked()
    begun_before_others: list[int] = []

    def handle(request: Any, context: Any) -> Any:
        if not parked.begun:
            asyncio.get_running_loop().call_soon(lambda: begun_before_others.append(len(parked.begun)))
        return parked(request, context)

    async def test(served: Serving) -> None:
        frame = encode_header(12, 3, 7, "test", flexible=False) + b"\0\1g" + struct.pack(">i", 1) + b"\0\3now\xff\xff"
        async with served.client() as client:
            client.send_bytes(50 * (struct.pack(">i", len(frame)) + frame))
            assert [(await client.receive_frame())[:4] for _ in range(50)] == 50 * [struct.pack(">i", 7)]

    monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 0)
    with handlers(heartbeat=handle):
        run(test)
    assert len(parked.begun) == 50
    assert begun_before_others[0] < 50


def test_a_connection_with_records_overtakes_the_waiting_requests_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        turns: list[Callable[[], None]] = []
        requests = scheduler.running_scheduler().requests
        monkeypatch.setattr(requests, "is_free", lambda: False)
        monkeypatch.setattr(requests, "call", lambda work, is_urgent: turns.append(work))
        async with served.client() as member, served.client() as producer:
            sent = [heartbeat(served, member, name) for name in ("now", "second")]
            await soon(lambda: turns)
            producer.send("produce", 3, transactional_id=None, acks=0, timeout=_ZERO, topic_data=())
            await producer.call("heartbeat", 3, group_id="g", generation_id=1, member_id="now")
            assert parked.begun == ["now"]

            turns.pop()()
            assert (await member.receive())[0] == sent[0]
            await soon(lambda: turns)
            turns.pop()()
            assert parked.begun == ["now", "now", "second"]

    with handlers(heartbeat=parked, produce=lambda *_: None):
        run(test)


def test_only_the_reading_of_records_earns_the_queues_a_longer_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Serving) -> None:
        discounted: list[None] = []
        monkeypatch.setattr(scheduler.running_scheduler(), "end_read", lambda: discounted.append(None))
        async with served.client() as member, served.client() as producer:
            producer.send("produce", 3, transactional_id=None, acks=0, timeout=_ZERO, topic_data=())
            await producer.call("heartbeat", 3, group_id="g", generation_id=1, member_id="now")
            assert not discounted
            await member.call("heartbeat", 3, group_id="g", generation_id=1, member_id="now")
            assert discounted

    with handlers(heartbeat=Parked(), produce=lambda *_: None):
        run(test)


def test_a_request_that_waits_for_its_turn_begins_if_its_client_closes(monkeypatch: pytest.MonkeyPatch) -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        requests = scheduler.running_scheduler().requests
        monkeypatch.setattr(requests, "is_free", lambda: False)
        monkeypatch.setattr(requests, "call", lambda work, is_urgent: None)
        async with served.client() as client:
            heartbeat(served, client, "now")
        await soon(lambda: parked.begun)

    with handlers(heartbeat=parked):
        run(test)


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_long_request_is_followed_by_a_pause_if_other_users_are_there(is_alone: bool) -> None:
    parked, clock, pauses = Parked(), SimpleNamespace(seconds=0.0), list[int]()

    def handle(request: Any, context: Any) -> Any:
        clock.seconds += 0.5 * (request.group_id == "long")
        return parked(request, context)

    async def test(served: Serving) -> None:
        limits: Any = served.listener.limits
        limits.now = lambda: clock.seconds
        limits.places.set(object(), HOST if is_alone else "User:other", 1)
        async with served.client() as first, served.client() as second:
            for client, group in ((first, "short"), (first, "long"), (second, "long")):
                await client.call("heartbeat", 3, group_id=group, generation_id=1, member_id="now")

    with handlers(heartbeat=handle), pytest.MonkeyPatch.context() as patched:
        patched.setattr(connection.Connection, "throttle", lambda _, pause_ms: pauses.append(pause_ms))
        run(test)
    assert pauses == ([] if is_alone else [500, 1_000])  # the second connection does not get the others' time


def test_an_empty_frame_behind_a_produce_that_waits_closes_the_connection(caplog: pytest.LogCaptureFixture) -> None:
    async def wait_for_ever(*_: Any) -> Any:
        await asyncio.get_running_loop().create_future()

    async def test(served: Serving) -> None:
        async with served.client() as client:
            heartbeat(served, client, "a")
            await soon(lambda: "a" in parked.waiting)
            client.send_frame(b"")
            parked.waiting["a"].set_result(None)
            await client.receive()
            assert await client.is_closed()

    parked = Parked()
    monkeypatched = {12: struct.pack(">h", 12)}
    with handlers(heartbeat=parked), pytest.MonkeyPatch.context() as patched:
        patched.setattr(connection, "_PIPELINED", monkeypatched)
        run(test)
    assert not [record for record in caplog.records if record.exc_info]


def test_nothing_behind_what_is_no_request_is_served() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as client:
            client.send_frame(b"\0")
            heartbeat(served, client, "now")
            assert await client.is_closed()

    with handlers(heartbeat=parked):
        run(test)
    assert not parked.begun


def test_what_a_connection_waits_for_is_cancelled_when_it_is_gone() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as client:
            heartbeat(served, client, "a")
            await soon(lambda: "a" in parked.waiting)
        await soon(lambda: parked.cancelled == ["a"])

    with handlers(heartbeat=parked):
        run(test)


def test_nothing_is_carried_out_behind_a_request_that_ends_its_connection() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        def frame(body: bytes) -> bytes:
            data = encode_header(12, 3, 1, "test", flexible=False) + body
            return struct.pack(">i", len(data)) + data

        good = b"\0\1g" + struct.pack(">i", 1) + b"\0\3now" + b"\xff\xff"
        async with served.client() as client:
            client.send_bytes(frame(good) + frame(b"\0\1") + frame(good))
            assert await client.is_closed()
        assert parked.begun == ["now"]

    with handlers(heartbeat=parked):
        run(test)


def test_a_handler_that_fails_closes_its_connection_alone(caplog: pytest.LogCaptureFixture) -> None:
    async def fails(request: Any, context: Any) -> Any:
        raise RuntimeError("a bug")

    def fails_at_once(request: Any, context: Any) -> Any:
        raise RuntimeError("another bug")

    async def test(served: Serving) -> None:
        async with served.client() as other:
            for name, version in (("heartbeat", 3), ("list_groups", 0)):
                async with served.client() as client:
                    if name == "heartbeat":
                        heartbeat(served, client)
                    else:
                        client.send(name, version)
                    assert await client.is_closed()
            await other.call("api_versions", 0)

    with handlers(heartbeat=fails, list_groups=fails_at_once):
        run(test)
    assert [record.message for record in caplog.records if record.exc_info] != []


# --- headers and versions --------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", [6, 99, -1, 32767])
def test_api_versions_of_any_version_is_answered_in_version_0(version: int) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            client.send_frame(struct.pack(">hhi", 18, version, 77) + b"whatever")
            frame = await client.receive_frame()
            response = decode_response("api_versions", 0, frame[4:])
            assert struct.unpack(">i", frame[:4]) == (77,)
            assert response.error_code == 35
            own = APIS[18]
            assert [(api.api_key, api.min_version, api.max_version) for api in response.api_keys] == [
                (own.key, own.min_version, own.max_version)
            ]
            await client.call("api_versions", 3, client_software_name="a", client_software_version="1")

    run(test)


@pytest.mark.parametrize(
    "frame",
    [
        b"",
        b"\0",
        b"\0\x12\0\0\0\0\0",
        struct.pack(">hhih", 999, 0, 1, -1),
        struct.pack(">hhih", -1, 0, 1, -1),
        struct.pack(">hhih", 4, 0, 1, -1),
        struct.pack(">hhih", 12, 99, 1, -1),
        struct.pack(">hhih", 12, -1, 1, -1),
        struct.pack(">hhih", 12, 3, 1, 5) + b"abc",
        struct.pack(">hhih", 12, 3, 1, -2),
        struct.pack(">hhih", 12, 3, 1, 2) + b"\xff\xfe",
        struct.pack(">hhih", 12, 4, 1, -1) + b"\xff\xff\xff\xff\xff\xff",
    ],
)
def test_what_is_no_request_closes_its_connection_alone(frame: bytes, caplog: pytest.LogCaptureFixture) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as other:
            client.send_frame(frame)
            assert await client.is_closed()
            await other.call("api_versions", 0)

    with caplog.at_level(logging.INFO):
        run(test)
    lines = [record.message for record in caplog.records if record.message.startswith("kafka_connection_closed")]
    assert len(lines) == 1 and "peer=127.0.0.1:" in lines[0]
    assert not any(record.exc_info for record in caplog.records)


def test_alternating_requests_keep_their_contexts_until_the_client_names_its_library() -> None:
    seen = []

    def handle(request: Any, context: Any) -> Any:
        seen.append(context)
        return HeartbeatResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE)

    async def test(served: Serving) -> None:
        async with served.client() as client:
            for version in (3, 4, 3, 4):
                await client.call("heartbeat", version, group_id="g", generation_id=1, member_id="m")
            await client.call("api_versions", 3, client_software_name="kcat", client_software_version="1")
            await client.call("heartbeat", 4, group_id="g", generation_id=1, member_id="m")

    with handlers(heartbeat=handle):
        run(test)
    assert [(each.api_version, each.software) for each in seen] == [(3, ""), (4, "")] * 2 + [(4, "kcat 1")]
    assert len(set(map(id, seen))) == 3


def test_headers_may_have_no_client_id_or_tagged_fields() -> None:
    seen = []

    def handle(request: Any, context: Any) -> Any:
        seen.append((context.client_id, context.client_host, request.member_id))
        return HeartbeatResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE)

    async def test(served: Serving) -> None:
        body = b"\x02g\0\0\0\x01\x02m\0\0"
        async with served.client() as client:
            for header in (
                encode_header(12, 4, 1, None, flexible=True),
                encode_header(12, 4, 2, "", flexible=True),
                encode_header(12, 4, 3, "\u00fc", flexible=False) + b"\x01\x07\x02ab",
                encode_header(12, 4, 4, "\u00fc", flexible=False) + b"\x01\x07\x02cd",
            ):
                client.send_frame(header + body + b"garbage after the message")
            for number in (1, 2, 3, 4):
                assert (await client.receive_frame()) == struct.pack(">i", number) + b"\0" + b"\0" * 4 + b"\0\0" + b"\0"

    with handlers(heartbeat=handle):
        run(test)
    assert [client_id for client_id, _, _ in seen] == ["", "", "\u00fc", "\u00fc"]
    assert {(host, member) for _, host, member in seen} == {("/127.0.0.1", "m")}


# --- limits ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("size", [-1, -(2**31), 2**31 - 1, 5001])
def test_an_impossible_length_closes_the_connection(size: int, caplog: pytest.LogCaptureFixture) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            client.send("api_versions", 0)
            client.send_bytes(struct.pack(">i", size) + b"x" * 100)
            await client.receive()
            assert await client.is_closed()

    with caplog.at_level(logging.INFO):
        run(test, request_bytes_max=5000)
    assert any(f"the request has {size} bytes" in record.message for record in caplog.records)


def test_plain_requests_may_not_be_as_large_as_produces(monkeypatch: pytest.MonkeyPatch) -> None:

    monkeypatch.setattr(dispatch, "PLAIN_REQUEST_BYTES_MAX", 1000)

    async def test(served: Serving) -> None:
        async with served.client() as client:
            client.send_frame(encode_header(3, 0, 1, None, flexible=False) + bytes(1000))
            assert await client.is_closed()

    run(test)


def test_a_request_names_its_connection_and_the_listener_knows_whether_that_is_open() -> None:
    def handle(request: Any, context: Any) -> Any:
        connection_ids.append(context.connection_id)
        return HeartbeatResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE)

    async def test(served: Serving) -> None:
        async with served.client() as stays:
            async with served.client() as leaves:
                for client in (stays, leaves):
                    heartbeat(served, client)
                    await client.receive()
                assert all(map(served.listener.is_connected, connection_ids))
            await soon(lambda: not served.listener.is_connected(connection_ids[1]))
            assert served.listener.is_connected(connection_ids[0])

    connection_ids: list[int] = []
    with handlers(heartbeat=handle):
        run(test)


def test_connections_are_limited_in_all_and_per_address() -> None:
    async def test(served: Serving) -> None:
        async with served.client() as first, served.client() as second:
            await first.call("api_versions", 0)
            await second.call("api_versions", 0)
            async with served.client() as third:
                assert await third.is_closed()
        await soon(lambda: not served.listener.limits.connections)
        async with served.client() as again:
            await again.call("api_versions", 0)

    run(test, connections_max=2)
    run(test, connections_per_ip_max=2)


@pytest.mark.job("slow")
def test_idle_connections_are_closed_and_busy_ones_are_not() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as silent, served.client() as half, served.client() as busy:
            half.send_bytes(b"\0\0")  # the rest never comes: a slow loris attack, or a half-open connection
            heartbeat(served, busy, "a")
            await soon(lambda: "a" in parked.waiting)
            assert await silent.is_closed()
            assert await half.is_closed()
            parked.waiting["a"].set_result(None)
            await busy.receive()
            assert await busy.is_closed()

    with handlers(heartbeat=parked):
        run(test, connections_idle_ms_max=200)


@pytest.mark.job("slow")
def test_a_client_that_does_not_read_is_bounded_and_closed_in_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    begun = []

    def large(request: Any, context: Any) -> Any:
        begun.append(1)
        return b"\0" * 1_000_000

    async def test(served: Serving) -> None:
        unsent = served.listener.broker.unsent_responses
        with socket.socket() as slow_reader:
            slow_reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            slow_reader.connect((HOST, served.port))
            slow_reader.setblocking(False)
            frame = encode_header(16, 0, 1, None, flexible=False)
            for _ in range(1000):
                slow_reader.send(struct.pack(">i", len(frame)) + frame)
            await soon(lambda: unsent.total > 0)
            async with served.client() as other:
                await other.call("api_versions", 0)
            assert len(begun) < 20  # as many as the kernel's buffers take, and one more
            await soon(lambda: not served.listener.limits.connections)
            assert unsent.total == 0

    with handlers(list_groups=large):
        run(test, connections_idle_ms_max=300)


def test_an_answer_that_comes_while_others_are_not_read_counts_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 60)  # both requests begin in one time slice

    def large(request: Any, context: Any) -> Any:
        return b"\0" * 110_000

    async def test(served: Serving) -> None:
        unsent = served.listener.broker.unsent_responses
        frames = (
            encode_header(16, 0, 1, None, flexible=False),
            encode_header(3, 0, 2, None, flexible=False) + bytes(4),
        )
        requests = b"".join(struct.pack(">i", len(frame)) + frame for frame in frames)
        with socket.socket() as slow_reader:
            slow_reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            slow_reader.connect((HOST, served.port))
            while True:
                slow_reader.sendall(requests)
                parked = await begun.get()
                if unsent.total:  # it began before the answer ahead of it exceeded the limit
                    break
                parked.set_result(b"")
            parked.set_result(b"\0" * 5_000_000)
            await soon(lambda: unsent.total > 5_000_000)
        await soon(lambda: unsent.total == 0)

    begun: asyncio.Queue[asyncio.Future[bytes]] = asyncio.Queue()

    def park(request: Any, context: Any) -> Any:
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        begun.put_nowait(future)
        return future

    with handlers(list_groups=large, metadata=park):
        run(test)


def test_the_clients_that_have_read_nothing_for_longest_are_closed_first() -> None:
    def large(request: Any, context: Any) -> Any:
        return b"\0" * 1_000_000

    async def test(served: Serving) -> None:
        listener = served.listener
        listener.broker.unsent_responses.limit = 5_000_000
        frame = encode_header(16, 0, 1, None, flexible=False)
        requests = 100 * (struct.pack(">i", len(frame)) + frame)
        with ExitStack() as stack:
            peers = []
            for _ in range(12):
                slow_reader = stack.enter_context(socket.socket())
                slow_reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                slow_reader.connect((HOST, served.port))
                peers.append("{}:{}".format(*slow_reader.getsockname()))
                slow_reader.sendall(requests)
                await soon(
                    lambda: (
                        peers[-1] in {each.peer for each in listener.limits.connections if each.has_unread_responses()}
                    )
                )
                assert listener.broker.unsent_responses.total <= 5_000_000
            left = {each.peer for each in listener.limits.connections}
            assert peers[0] not in left and peers[-1] in left
            async with served.client() as other:
                await other.call("api_versions", 0)

    with handlers(list_groups=large):
        run(test)


def test_requests_of_all_connections_share_one_limit() -> None:
    """Half-sent requests use up their share. They are let through a few at a time, and none is lost."""
    size = 200_000

    def handle(request: Any, context: Any) -> Any:
        return SyncGroupResponse(
            throttle_time=_ZERO, error_code=ErrorCode.NONE, assignment=request.assignments[0].assignment[:1]
        )

    async def test(served: Serving) -> None:
        listener = served.listener

        async def one(number: int) -> None:
            async with served.client() as client:
                body = b"\0\1g" + struct.pack(">i", 1) + b"\0\1m" + struct.pack(">i", 1) + b"\0\1m"
                body += struct.pack(">i", size) + bytes([number]) * size
                frame = encode_header(14, 0, 1, None, flexible=False) + body
                data = struct.pack(">i", len(frame)) + frame
                client.send_bytes(data[: size // 2])
                await client.writer.drain()
                await soon(lambda: listener.limits._waiting or done)
                client.send_bytes(data[size // 2 :])
                assert (await client.receive_frame())[-1] == number
                done.append(number)

        done: list[int] = []
        await asyncio.gather(*(one(number) for number in range(20)))
        assert len(done) == 20
        await soon(lambda: listener.limits.requests.total == 0 and not listener.limits._waiting)

    with handlers(sync_group=handle):
        run(test, queued_request_bytes_max=1_000_000)


def sync_group(size: int) -> bytes:
    body = b"\0\1g" + struct.pack(">i", 1) + b"\0\1m" + struct.pack(">i", 1) + b"\0\1m"
    frame = encode_header(14, 0, 1, None, flexible=False) + body + struct.pack(">i", size) + bytes(size)
    return struct.pack(">i", len(frame)) + frame


def synced(request: Any, context: Any) -> Any:
    return SyncGroupResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE, assignment=b"")


async def begin_request(stack: AsyncExitStack, served: Serving, size: int, host: str) -> KafkaClient:
    """Sends the beginning of a request from this address, and returns when the broker has seen it."""
    reader, writer = await asyncio.open_connection(HOST, served.port, local_addr=(host, 0))
    stack.callback(lambda: writer.transport.abort())  # keeps the writer, which closes when it is collected
    limits, peer = served.listener.limits, "{}:{}".format(*writer.get_extra_info("sockname"))
    refused = limits.paused.actions["refused"]
    writer.write(sync_group(size)[:5000])
    await soon(
        lambda: (
            limits.paused.actions["refused"] > refused
            or any(each.unfinished_bytes for each in limits.connections if cast(Any, each).peer == peer)
        )
    )
    return KafkaClient(reader, writer, None)


@pytest.mark.parametrize("size", [600_000, 1_010_000])
def test_a_request_above_the_share_does_not_wait_for_long_polls(size: int) -> None:
    """Some consumer always has one under way, so the memory for requests is never entirely free."""
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as polling, AsyncExitStack() as stack:
            heartbeat(served, polling, "a")
            await soon(lambda: "a" in parked.waiting)
            client = await begin_request(stack, served, size, HOST)
            assert not served.listener.limits.requests.actions
            client.send_bytes(sync_group(size)[5000:])
            await client.receive_frame()

    with handlers(heartbeat=parked, sync_group=synced):
        run(test, queued_request_bytes_max=1_000_000)


@pytest.mark.buffers("kafka_requests")
@pytest.mark.parametrize("attackers", [1, 3])
def test_unfinished_requests_of_some_users_do_not_stop_another(attackers: int) -> None:
    async def test(served: Serving) -> None:
        requests = served.listener.limits.requests
        async with AsyncExitStack() as stack:
            for number in range(4 * attackers):
                await begin_request(stack, served, 333_000, f"127.0.0.{2 + number % attackers}")
            assert requests.held_by("127.0.0.2") < 500_000 and requests.total <= 1_000_000
            client = await begin_request(stack, served, 30_000, HOST)
            client.send_bytes(sync_group(30_000)[5000:])
            await client.receive_frame()
            assert requests.actions["closed"] == (attackers > 1)  # only if there is no other way

    with handlers(sync_group=synced):
        run(test, queued_request_bytes_max=1_000_000)


def test_a_stalled_request_is_closed_only_when_another_waits_for_its_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_limits, "_SILENT_SECONDS_MAX", -1.0)

    async def test(served: Serving) -> None:
        limits = served.listener.limits

        def sweep() -> None:
            assert limits._sweep is not None
            limits._sweep.cancel()
            limits._close_idle()

        async with AsyncExitStack() as stack:
            stalled = await begin_request(stack, served, 400_000, HOST)
            sweep()
            assert limits.requests.total > 400_000
            waiting = await begin_request(stack, served, 400_000, HOST)
            sweep()
            assert await stalled.is_closed()
            waiting.send_bytes(sync_group(400_000)[5000:])
            await waiting.receive_frame()

    with handlers(sync_group=synced):
        run(test, queued_request_bytes_max=1_000_000)


@pytest.mark.buffers("kafka_paused")
def test_only_so_many_connections_of_a_user_wait_for_memory() -> None:
    async def test(served: Serving) -> None:
        served.listener.limits.paused.limit = 4 * connection._PLAIN_READ_AHEAD_BYTES
        async with AsyncExitStack() as stack:
            clients = [await begin_request(stack, served, 400_000, HOST) for _ in range(4)]
            assert await clients[-1].is_closed()
            await soon(lambda: len(served.listener.limits.connections) == 3)

    run(test, queued_request_bytes_max=1_000_000)


@pytest.mark.buffers("kafka_connections")
def test_one_address_cannot_take_all_connections() -> None:
    async def test(served: Serving) -> None:
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(served.client()) for _ in range(20)]
            assert await clients[-1].is_closed()
            await soon(lambda: len(served.listener.limits.connections) == 18)
            await begin_request(stack, served, 30_000, "127.0.0.2")

    run(test, connections_max=20)


async def serve_newcomers_beside_a_crowd(served: Serving) -> None:
    """One address opens 20 connections, which is the limit, and then four others each need one."""
    async with AsyncExitStack() as stack:
        for _ in range(20):
            await stack.enter_async_context(served.client())
        for number in range(2, 6):
            reader, writer = await asyncio.open_connection(HOST, served.port, local_addr=(f"127.0.0.{number}", 0))
            newcomer = KafkaClient(reader, writer, None)
            stack.push_async_callback(newcomer.close)
            await newcomer.call("api_versions", 0)
        await soon(lambda: len(served.listener.limits.connections) == 20)


@pytest.mark.hole("68-all-connections")
def test_a_full_broker_makes_room_for_another_address() -> None:
    run(serve_newcomers_beside_a_crowd, connections_max=20)


def test_a_full_broker_closes_nothing_for_a_handshake_or_a_banned_address() -> None:
    async def test(served: Serving) -> None:
        limits = served.listener.limits
        async with AsyncExitStack() as stack:
            for _ in range(10):
                client = await stack.enter_async_context(served.client())
                await client.call("api_versions", 0)
            limits.reconfigure(replace(LISTEN, connections_max=10, per_ip_overrides={"127.0.0.2": 0}))

            assert limits.refusal("127.0.0.3", more=1) is None  # it may turn out to have no certificate
            assert limits.places.total == 10

            reader, writer = await asyncio.open_connection(HOST, served.port, local_addr=("127.0.0.2", 0))
            stack.callback(writer.close)
            assert await reader.read() == b""
            assert limits.places.total == 10

    run(test)


@pytest.mark.hole("68-connections-of-a-listener")
def test_one_address_cannot_take_all_connections_of_a_listener() -> None:
    async def test(served: Serving) -> None:
        [listener] = LISTEN.listeners
        served.listener.limits.reconfigure(replace(LISTEN, listeners=(replace(listener, connections_max=20),)))
        await serve_newcomers_beside_a_crowd(served)

    run(test)


def test_a_client_that_waits_while_begun_requests_hold_the_memory_is_not_closed() -> None:
    go_on = asyncio.Event()

    async def waits(request: Any, context: Any) -> Any:
        await go_on.wait()
        return SyncGroupResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE, assignment=b"")

    async def test(served: Serving) -> None:
        async with served.client() as innocent, served.client() as busy:
            await innocent.call("api_versions", 0)
            body = b"\0\1g" + struct.pack(">i", 1) + b"\0\1m" + struct.pack(">i", 1) + b"\0\1m"
            body += struct.pack(">i", 600_000) + bytes(600_000)
            frame = encode_header(14, 0, 1, None, flexible=False) + body
            busy.send_bytes(struct.pack(">i", len(frame)) + frame)
            listener = served.listener
            await soon(lambda: any(each.complete_bytes for each in listener.limits.connections))
            assert listener.limits._sweep is not None
            listener.limits._sweep.cancel()
            listener.limits._close_idle()
            go_on.set()
            await busy.receive_frame()
            await innocent.call("api_versions", 0)

    with handlers(sync_group=waits):
        run(test, queued_request_bytes_max=500_000)


def test_requests_that_wait_keep_nobody_from_being_served() -> None:
    go_on = asyncio.Event()

    async def waits(request: Any, context: Any) -> Any:
        await go_on.wait()
        return SyncGroupResponse(throttle_time=_ZERO, error_code=ErrorCode.NONE, assignment=b"")

    async def test(served: Serving) -> None:
        listener = served.listener
        body = b"\0\1g" + struct.pack(">i", 1) + b"\0\1m" + struct.pack(">i", 1) + b"\0\1m"
        body += struct.pack(">i", 400_000) + bytes(400_000)
        frame = encode_header(14, 0, 1, None, flexible=False) + body
        async with AsyncExitStack() as stack:
            innocent = await stack.enter_async_context(served.client())
            busy = [await stack.enter_async_context(served.client()) for _ in range(5)]
            for client in busy:
                client.send_bytes(struct.pack(">i", len(frame)) + frame)
            await soon(lambda: len(listener.limits._waiting.get(HOST, ())) == 4)
            for client in (innocent, innocent, await stack.enter_async_context(served.client())):
                await client.call("api_versions", 0)
            assert len(listener.limits._waiting[HOST]) == 4
            go_on.set()
            for client in busy:
                await client.receive_frame()
            await soon(lambda: not listener.limits._waiting and not listener.limits.requests.total)

    with handlers(sync_group=waits):
        run(test, queued_request_bytes_max=500_000)


@pytest.mark.job("slow")
def test_idle_connections_cost_little() -> None:
    """Measures only Python's memory, and not that of the kernel or uvloop."""
    import tracemalloc

    async def test(served: Serving) -> None:
        async def ask() -> socket.socket:
            made = socket.create_connection((HOST, served.port))
            made.setblocking(False)
            loop = asyncio.get_running_loop()
            frame = encode_header(18, 0, 1, "test", flexible=False)
            await loop.sock_sendall(made, struct.pack(">i", len(frame)) + frame)
            await loop.sock_recv(made, 4096)
            return made

        opened = [await ask()]
        tracemalloc.start()
        costs = []
        for _ in range(5):
            before = tracemalloc.get_traced_memory()[0]
            opened += [await ask() for _ in range(40)]
            costs.append((tracemalloc.get_traced_memory()[0] - before) / 40)
        tracemalloc.stop()
        for made in opened:
            made.close()
        # All of this process is traced, and a table that other tests have filled may double in one of the rounds.
        assert sorted(costs)[-2] < 10_000, costs

    run(test)


# --- the end ---------------------------------------------------------------------------------------------------


def test_a_stop_answers_what_has_begun() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as idle:
            heartbeat(served, client, "a")
            heartbeat(served, client, "never begun")
            await soon(lambda: "a" in parked.waiting)
            stopping = asyncio.create_task(served.listener.stop(10.0))
            assert await idle.is_closed()
            parked.waiting["a"].set_result(None)
            await client.receive()
            assert await client.is_closed()
            await stopping
            with pytest.raises(OSError):
                await asyncio.open_connection(HOST, served.port)
        assert parked.begun == ["a"]

    with handlers(heartbeat=parked):
        run(test)


def test_a_stop_waits_no_longer_than_it_may() -> None:
    parked = Parked()

    async def test(served: Serving) -> None:
        async with served.client() as client:
            heartbeat(served, client, "a")
            await soon(lambda: "a" in parked.waiting)
            await served.listener.stop(0.05)
            assert await client.is_closed()
        assert parked.cancelled == ["a"]

    with handlers(heartbeat=parked):
        run(test)


def test_a_connection_that_arrives_during_a_stop_is_closed() -> None:
    """It was accepted before the stop began. The stop would wait for it without end."""

    async def test(served: Serving) -> None:
        served.listener.limits.stop()
        async with served.client() as client:
            assert await client.is_closed()

    run(test)


@pytest.mark.rules("20")
def test_nobody_is_accepted_before_it_serves() -> None:
    """The port is bound, because the registration names it, but it refuses connections."""

    async def main() -> None:
        listener = KafkaListener(LISTEN)
        (port,) = listener.bind().values()
        with pytest.raises(OSError):
            await asyncio.open_connection(HOST, port)
        await listener.stop(0)

    run_as_a_broker_does(main())


def test_a_port_that_is_taken_is_named() -> None:
    async def test(served: Serving) -> None:
        other = KafkaListener(KafkaConfig((ListenerConfig(Address(HOST, served.port)),)))
        with pytest.raises(KafkaError, match="free the port"):
            other.bind()

    async def bound_twice() -> None:
        """Until one of them listens, the kernel lets two sockets bind one port."""
        first = KafkaListener(LISTEN)
        (port,) = first.bind().values()
        second = KafkaListener(KafkaConfig((ListenerConfig(Address(HOST, port)),)))
        second.bind()
        broker: Any = SimpleNamespace(unsent_responses=UnsentResponses())
        await first.serve(broker)
        with pytest.raises(KafkaError, match="free the port"):
            await second.serve(broker)
        await first.stop(0)
        await second.stop(0)

    run(test)
    run_as_a_broker_does(bound_twice())


@pytest.mark.job("slow")
def test_every_row_of_the_table_has_a_handler() -> None:
    for api in APIS.values():
        for version in range(api.min_version, api.max_version + 1):
            route.find_route(api.key, version)


def test_an_unread_large_response_holds_shared_memory_until_others_have_waited_too_long() -> None:
    async def test(served: Serving) -> None:
        clock = FakeClock()
        large = LargeResponses(clock)
        vars(served.listener.broker)["replica_manager"] = SimpleNamespace(large_responses=large)
        free_bytes = large.free_bytes
        with socket.socket() as slow_reader:
            slow_reader.connect((HOST, served.port))
            frame = encode_header(16, 0, 1, None, flexible=False)
            slow_reader.sendall(struct.pack(">i", len(frame)) + frame)
            await soon(lambda: large.free_bytes < free_bytes - USUAL_BATCH_BYTES_MAX)
            large.make_room()
            assert large.free_bytes < free_bytes
            clock.advance(UNREAD_MS_MAX + 1)
            large.make_room()
            assert large.free_bytes == free_bytes
            await soon(lambda: not served.listener.limits.connections)

    with handlers(list_groups=lambda *_: bytes(2 * USUAL_BATCH_BYTES_MAX)):
        run(test)
