"""Streams between controllers: how soon a broken one is opened again, and what is reported when one ends."""

import asyncio

from grpc import aio
from klamm.controller.raft.transport import GrpcRaftTransport, reconnect_backoff, wait_before_next
from klamm.proto.identifiers import NodeId
from klamm.proto.raft_pb2 import RaftMessage
from klamm.proto.raft_pb2_grpc import RaftStub, add_RaftServicer_to_server


def test_a_stream_that_lasted_is_reopened_at_once() -> None:
    backoff = reconnect_backoff()
    assert wait_before_next(backoff, lasted_ms=60_000) == 50
    for _ in range(10):
        backoff.count_failure()
    assert wait_before_next(backoff, lasted_ms=60_000) == 50


def test_a_peer_that_ends_each_stream_is_asked_ever_more_seldom() -> None:
    backoff = reconnect_backoff()
    waits = [wait_before_next(backoff, lasted_ms=3) for _ in range(7)]
    assert waits == [50, 100, 200, 400, 800, 1000, 1000]


async def test_a_peer_is_gone_once_more_when_all_that_it_sent_has_come() -> None:
    # Otherwise its last messages, read after the stream to it broke, would count as a sign of life.
    server = aio.server()
    port = server.add_insecure_port("127.0.0.1:0")
    sender, receiver = GrpcRaftTransport(), GrpcRaftTransport()
    add_RaftServicer_to_server(receiver, server)
    told: asyncio.Queue[str] = asyncio.Queue()
    connected = asyncio.Event()
    await server.start()
    try:
        await receiver.start(
            "quorum",
            lambda node, _: told.put_nowait(f"message from {node}"),
            lambda node, is_there: told.put_nowait(f"{node} is {'there' if is_there else 'gone'}"),
        )
        await sender.start("quorum", lambda *_: None, lambda _, is_there: connected.set() if is_there else None)
        sender.reach({NodeId(1): ("127.0.0.1", port)})
        async with asyncio.timeout(20):
            await connected.wait()
            sender.send(NodeId(1), RaftMessage(sender_id=0))
            assert await told.get() == "message from 0"
            await sender.stop()
            assert await told.get() == "0 is gone"
    finally:
        await sender.stop()
        await receiver.stop()
        await server.stop(0)


async def test_an_old_stream_that_ends_late_does_not_count_against_a_peer_that_has_come_back() -> None:
    server = aio.server()
    port = server.add_insecure_port("127.0.0.1:0")
    receiver = GrpcRaftTransport()
    add_RaftServicer_to_server(receiver, server)
    messages: asyncio.Queue[NodeId] = asyncio.Queue()
    gone: list[NodeId] = []
    await server.start()
    try:
        await receiver.start("quorum", lambda node, _: messages.put_nowait(node), lambda node, _: gone.append(node))
        async with asyncio.timeout(20), aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            streams = [RaftStub(channel).Exchange() for _ in range(2)]
            for stream in streams:
                await stream.write(RaftMessage(sender_id=0, cluster_token="quorum"))
                await messages.get()
            for stream in streams:
                await stream.done_writing()
                await stream  # the answer comes when the receiver has processed the message
        assert gone == [0], "once, when the newest ended"
    finally:
        await receiver.stop()
        await server.stop(0)
