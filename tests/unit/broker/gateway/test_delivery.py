"""Records on their way from a real leader to a client: the memory that they take, and jobs that never arrive."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from harness.kafka_listener import soon
from harness.share_leader import GROUP, ShareLeader, with_share_leader
from klamm.broker.bucket.downloading import BROKER
from klamm.broker.gateway import reading
from klamm.broker.gateway.caller import Caller
from klamm.broker.gateway.held_jobs import HELD_MAX
from klamm.broker.gateway.job_source import JobSource
from klamm.broker.gateway.job_stream import JobStream
from klamm.broker.gateway.leases import Leases
from klamm.broker.gateway.memory import RESPONSE_BYTES, reserved
from klamm.broker.gateway.outbox import Outbox
from klamm.broker.rpc.client_memory import UNREAD_BYTES_MAX, GrpcMemory
from klamm.broker.shares.delivery import FetchLimits
from klamm.proto.errors import InvalidRequestError
from klamm.proto.forwarding_pb2 import ForwardedPartition, ForwardedRequest, ForwardedResponse
from klamm.proto.identifiers import USUAL_BATCH_BYTES_MAX, BrokerId
from klamm.proto.records_pb2 import Job, ReadRequest, Subscription

LARGE = 2 * RESPONSE_BYTES
GZIP = 1


class Client:
    """A connection that can buffer three responses of the usual size. Implements `Taker`."""

    group_id, member_id, leader_count, generation = GROUP, "a", 1, 0
    renews_locks = False

    def __init__(self, it: ShareLeader) -> None:
        large = it.broker.replica_manager.large_responses
        self.memory = GrpcMemory(large).of("ipv4:127.0.0.1:1")
        self.memory.hold(UNREAD_BYTES_MAX - 3 * RESPONSE_BYTES)
        view: Any = SimpleNamespace(throttle=None, partitions=SimpleNamespace(may_read=bool, requester=BROKER))
        self.caller = Caller(view, "peer", self.memory, lambda: None)
        self.outbox, self.turns = Outbox(), asyncio.Lock()
        self.jobs: list[Job] = []
        self.responses: list[ForwardedResponse] = []  # of the leader
        self.may_arrive = asyncio.Event()
        self.may_arrive.set()
        self._it = it
        leases, handlers = Leases(it.share_manager, it.forwarder), it.forwarder.service._handlers
        handlers.update(open_session=leases.open_session, close_session=leases.close_session)
        handlers.update(take=self._slowed(leases.take), read=self._slowed(handlers["read"]))

    def _slowed(self, handler: Any) -> Any:
        async def slowed(request: ForwardedRequest, held: Any) -> ForwardedResponse:
            self.responses.append(response := await handler(request, held))
            await self.may_arrive.wait()
            return response

        return slowed

    def source(self, topic: str = "t") -> JobSource:
        source = JobSource(self, self._it.forwarder.links, BrokerId(1))
        source.set_partitions([ForwardedPartition(topic=topic, topic_id=self._it.partition(0, topic).topic_id.bytes)])
        return source

    def held_from(self, source: JobSource) -> list[Any]:
        return []

    def deliver(self, source: JobSource, jobs: Sequence[Job]) -> None:
        self.jobs += jobs
        self.outbox.add_credit(-len(jobs))


@with_share_leader()
async def test_a_job_that_is_on_its_way_when_its_stream_ends_loses_no_attempt(it: ShareLeader) -> None:
    client = Client(it)
    source = client.source()
    running = asyncio.create_task(source.run())
    client.outbox.add_credit(3)
    await it.fill(1)
    await soon(lambda: len(client.jobs) == 1)
    client.may_arrive.clear()
    await it.fill(2)
    await soon(lambda: len(client.responses) == 2)
    running.cancel()
    source.close(is_interrupted=False)
    await soon(lambda: not it.share_manager.members)
    other, counts = it.member("b"), {}
    while len(counts) < 3:
        for first, last, count in (await other.acquire(FetchLimits(9, True, 1 << 20, 1, 9_000)))[0].ranges:
            counts |= dict.fromkeys(range(first, last + 1), count)
    assert counts == {0: 2, 1: 1, 2: 1}


@with_share_leader()
async def test_a_small_batch_with_a_large_record_is_read_only_as_often_as_there_is_room(it: ShareLeader) -> None:
    client = Client(it)
    await it.fill(1, size=LARGE, compression=GZIP)
    most = 0

    async def read() -> None:
        nonlocal most
        (record,) = (await reading.read(it.forwarder, client.caller, ReadRequest(topic="t"))).records
        assert len(record.value) == LARGE
        most = max(most, sum(len(each.read.records) for each in client.responses))
        client.responses.remove(next(each for each in client.responses if each.read.records))

    await asyncio.gather(*(read() for _ in range(8)))
    assert most <= 2 and any(each.too_large_bytes > LARGE for each in client.responses)


@pytest.mark.job("slow")
@with_share_leader()
async def test_a_large_job_waits_for_the_memory_of_all_connections_and_loses_no_attempt(it: ShareLeader) -> None:
    client, large = Client(it), it.broker.replica_manager.large_responses
    await it.fill(1, size=USUAL_BATCH_BYTES_MAX + 1, compression=GZIP)
    large.hold("others", large.free_bytes, lambda: None)
    running = asyncio.create_task(client.source().run())
    client.outbox.add_credit(1)
    await soon(lambda: bool(client.responses))
    assert not client.responses[0].jobs and not client.jobs
    large.release("others")
    await soon(lambda: bool(client.jobs))
    running.cancel()
    assert [job.delivery_count for job in client.jobs] == [1]


@pytest.mark.job("slow")
@with_share_leader()
async def test_the_room_that_is_reserved_for_a_large_record_does_not_keep_its_leader_from_reading(
    it: ShareLeader,
) -> None:
    client, large = Client(it), it.broker.replica_manager.large_responses
    await it.broker.create_topic("large", [1], **{"max.message.bytes": str(2 * USUAL_BATCH_BYTES_MAX)})
    await it.fill(1, topic="large", size=USUAL_BATCH_BYTES_MAX)
    large.hold("others", large.free_bytes - 3 * USUAL_BATCH_BYTES_MAX, lambda: None)
    assert len((await reading.read(it.forwarder, client.caller, ReadRequest(topic="large"))).records) == 1
    running = asyncio.create_task(client.source("large").run())
    client.outbox.add_credit(1)
    await soon(lambda: bool(client.jobs))
    running.cancel()
    assert [job.delivery_count for job in client.jobs] == [1]


@with_share_leader()
async def test_reserved_room_keeps_other_connections_from_reserving(it: ShareLeader) -> None:
    large = it.broker.replica_manager.large_responses
    async with reserved(Client(it).memory, large.free_bytes // 2):
        waiting = asyncio.create_task(Client(it).memory.until_free(USUAL_BATCH_BYTES_MAX + 1))
        await asyncio.sleep(0)
        assert not waiting.done()
    await waiting


def test_a_stream_cannot_resume_more_jobs_than_it_can_hold() -> None:
    held = [Job(id=1)] * (HELD_MAX + 1)
    subscription = Subscription(group=GROUP, topics=["t"], resume_key="key", generation=1, held=held)
    unused: Any = None
    with pytest.raises(InvalidRequestError, match=str(HELD_MAX)):
        JobStream(unused, unused, unused, unused, subscription, unused)
