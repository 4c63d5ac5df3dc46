"""A follower's fetcher: it asks for every partition that it follows, in messages that the reader can take."""

import asyncio
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from harness.fake_clock import FakeClock
from klamm.broker.detection.peer_links import PeerLinks
from klamm.broker.replication.epoch_state import EpochState
from klamm.broker.replication.streams.fetcher import REQUEST_PARTITIONS_MAX, ReplicaFetcher
from klamm.broker.replication.streams.follower_session import CREDIT_BYTES
from klamm.broker.replication.streams.lost_leaders import LostLeaders
from klamm.cluster.broker import Endpoint
from klamm.node.links.link_table import LinkTable
from klamm.proto.errors import NetworkError
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.links import Node
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaFetchResponse
from klamm.transport.channels import WINDOW_BYTES

SECONDS_MAX = 10


class Stream:
    """Accepts messages, and never answers."""

    def __init__(self) -> None:
        self.requests: list[ReplicaFetchRequest] = []
        self.asked: set[int] = set()
        self.changed = asyncio.Event()

    async def connected(self) -> None: ...

    async def write(self, request: ReplicaFetchRequest, /) -> None:
        self.requests.append(request)
        self.asked |= {position.partition for position in request.positions}
        self.changed.set()
        await asyncio.sleep(0)

    async def read(self) -> ReplicaFetchResponse:
        never: asyncio.Future[ReplicaFetchResponse] = asyncio.get_running_loop().create_future()
        return await never

    async def close(self) -> None: ...

    async def until_asked(self, count: int) -> None:
        async with asyncio.timeout(SECONDS_MAX):
            while len(self.asked) < count:
                self.changed.clear()
                await self.changed.wait()


def replica(number: int) -> Any:
    log = SimpleNamespace(latest_epoch=None, log_end_offset=0, log_start_offset=0)
    log.has_gaps = False
    return SimpleNamespace(
        compaction=SimpleNamespace(recopy_reason=None),
        key=(bytes(16), number),
        leader_epoch=1,
        holds_position_back=lambda: False,
        log=log,
        high_watermark=0,
        epoch_state=EpochState(),
        follower=SimpleNamespace(confirmed_round=0),
        guard=SimpleNamespace(waits_for=None, heard_log_start=0),
    )


def fetcher_of(
    stream: Stream, lost_leaders: LostLeaders | None = None, window_bytes: int = WINDOW_BYTES
) -> ReplicaFetcher:
    def fail(error: Exception) -> None:
        raise error

    transport: Any = SimpleNamespace(open=lambda _: stream, window_bytes=window_bytes)
    return ReplicaFetcher(
        broker_id=BrokerId(2),
        leader_id=BrokerId(1),
        endpoint=Endpoint("127.0.0.1", 1),
        broker_epoch=lambda: BrokerEpoch(7),
        transport=transport,
        random=Random(1),
        on_fatal=fail,
        lost_leaders=lost_leaders or LostLeaders(FakeClock()),
        peer_links=PeerLinks(LinkTable(Node(False, 2)), lambda: 0),
        clock=FakeClock(),
    )


async def test_thousands_of_partitions_are_asked_for_in_several_messages() -> None:
    stream = Stream()
    fetcher = fetcher_of(stream)
    count = 2 * REQUEST_PARTITIONS_MAX + 7
    for number in range(count):
        fetcher.follow(replica(number))
    fetcher.start()
    await stream.until_asked(count)
    assert [len(each.positions) for each in stream.requests] == [REQUEST_PARTITIONS_MAX, REQUEST_PARTITIONS_MAX, 7]
    assert [each.credit_bytes for each in stream.requests] == [CREDIT_BYTES, 0, 0]
    for number in range(count, count + REQUEST_PARTITIONS_MAX + 1):
        fetcher.follow(replica(number))
    await stream.until_asked(count + REQUEST_PARTITIONS_MAX + 1)
    assert [len(each.positions) for each in stream.requests[3:]] == [REQUEST_PARTITIONS_MAX, 1]
    await fetcher.stop()


@pytest.mark.parametrize(("window_bytes", "credit_bytes"), [(WINDOW_BYTES, CREDIT_BYTES), (16 << 20, 32 << 20)])
async def test_a_stream_of_nothing_begins_with_its_credit(window_bytes: int, credit_bytes: int) -> None:
    stream = Stream()
    fetcher = fetcher_of(stream, window_bytes=window_bytes)
    fetcher.start()
    async with asyncio.timeout(SECONDS_MAX):
        await stream.changed.wait()
    [request] = stream.requests
    assert (len(request.positions), request.credit_bytes, request.window_bytes) == (0, credit_bytes, window_bytes)
    await fetcher.stop()


async def test_a_broken_stream_is_reported_until_there_is_another_one() -> None:
    class Leaders(LostLeaders):
        def lost(self, broker_id: BrokerId) -> None:
            events.append(f"lost {broker_id}")
            notified.set()

        def reached(self, broker_id: BrokerId) -> None:
            events.append(f"reached {broker_id}")

    class Breaking(Stream):
        async def read(self) -> ReplicaFetchResponse:
            raise NetworkError("the leader has crashed")

    events: list[str] = []
    notified = asyncio.Event()
    fetcher = fetcher_of(Breaking(), Leaders(FakeClock()))
    fetcher.start()
    async with asyncio.timeout(SECONDS_MAX):
        await notified.wait()
    await fetcher.stop()
    assert events == ["reached 1", "lost 1"]
