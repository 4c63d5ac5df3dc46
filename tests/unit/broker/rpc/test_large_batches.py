"""Large batches over gRPC: they arrive in pieces, get memory only where they may be written, and leave in turns."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from harness import strange_batches
from harness.fake_clock import FakeClock
from harness.grpc_service import Call, grpc_service
from harness.record_batches import record_batch
from harness.three_replicas import manager, partition, produce, simulated, topic
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.large_responses import UNREAD_MS_MAX, LargeResponses
from klamm.broker.rpc import large_batches
from klamm.broker.rpc.large_batches import AT_ONCE_MAX, LargeBatches, size_of
from klamm.broker.rpc.service import BrokerService
from klamm.client.produce.produce_message import produce_messages
from klamm.proto.broker_pb2 import FetchRequest, PartitionProduceRequest, PartitionProduceResponse, ProduceRequest
from klamm.proto.errors import ErrorCode, InvalidRequestError, RequestTimedOutError
from klamm.proto.identifiers import USUAL_BATCH_BYTES_MAX, TopicPartition
from simulator.worlds.replicas import ReplicaWorld

LARGE = bytes(USUAL_BATCH_BYTES_MAX)
SMALL = bytes(record_batch([bytes(100)]))
FIRST = ProduceRequest(is_incomplete=True, partitions=[PartitionProduceRequest(records=SMALL[:70])])
REST = ProduceRequest(piece=SMALL[70:])


async def stream_of(requests: Sequence[ProduceRequest], *, ends: bool = True) -> AsyncIterator[ProduceRequest]:
    for request in requests:
        yield request
    if not ends:
        await asyncio.Event().wait()


def service_of(cluster: ReplicaWorld) -> BrokerService:
    return grpc_service(commands=SimpleNamespace(image=lambda: cluster.image), replica_manager=manager(cluster, 1))


async def send(cluster: ReplicaWorld, batch: bytearray, name: str = "t") -> PartitionProduceResponse:
    head = PartitionProduceRequest(topic=name, current_leader_epoch=-1)
    messages = produce_messages(ProduceRequest(request_id=7, acks=1), [(head, batch)])
    assert len(messages) > 1
    call: Any = Call()
    requests = stream_of([ProduceRequest.FromString(message) for message in messages])
    [response] = [each async for each in service_of(cluster).ProduceStream(requests, call)]
    assert response.request_id == 7
    return response.partitions[0]


@pytest.mark.job("slow")
def test_a_batch_in_pieces_gets_memory_only_where_it_may_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), max_message_bytes="50000000")
        batch = record_batch([LARGE], timestamps=cluster.now_ms, producer_id=5, base_sequence=0)
        assert (await send(cluster, batch)).error_code == 0
        size_bytes = partition(cluster, 1).log.size_bytes
        assert size_bytes == len(batch)

        monkeypatch.delattr(large_batches, "joined")
        cluster.configure("t", {"max.message.bytes": "1000"})
        await cluster.until(lambda: partition(cluster, 1).config.max_message_bytes == 1000)
        repeated = await send(cluster, batch)
        assert (repeated.error_code, repeated.base_offset) == (0, 0)  # rule 17
        refused = await send(cluster, record_batch([LARGE], timestamps=cluster.now_ms))
        assert refused.error_code == ErrorCode.MESSAGE_TOO_LARGE and "is 1000" in refused.error_message
        assert (await send(cluster, batch, "other")).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert partition(cluster, 1).log.size_bytes == size_bytes

    simulated(test)


async def join(
    batches: LargeBatches, first: ProduceRequest, rest: AsyncIterator[ProduceRequest], user: str = ""
) -> bytes:
    begun = []

    async def begin(request: ProduceRequest) -> None:
        begun.append(request.partitions[0].records)

    await batches.join(first, rest, takes=lambda *_: True, begin=begin, user=user)
    return begun[0]


@pytest.mark.parametrize(
    ("first", "rest"),
    [
        (ProduceRequest(is_incomplete=True), [REST]),
        (ProduceRequest(is_incomplete=True, partitions=[PartitionProduceRequest(records=SMALL[:20])]), [REST]),
        (ProduceRequest(is_incomplete=True, partitions=[PartitionProduceRequest(records=SMALL)]), []),
        (FIRST, []),
        (FIRST, [FIRST]),
        (FIRST, [ProduceRequest(piece=SMALL)]),
    ],
)
def test_requests_that_do_not_make_up_one_batch_are_refused(first: ProduceRequest, rest: list[ProduceRequest]) -> None:
    with pytest.raises(InvalidRequestError):
        asyncio.run(join(LargeBatches(), first, stream_of(rest)))


def test_a_quota_counts_the_pieces_that_are_to_come() -> None:
    assert size_of(FIRST) == FIRST.ByteSize() + len(REST.piece)


def test_few_batches_are_joined_at_a_time_and_silent_clients_lose_their_turn() -> None:
    async def main(_: VirtualLoop) -> None:
        batches = LargeBatches()
        silent = [
            asyncio.create_task(join(batches, FIRST, stream_of([], ends=False), str(user)))
            for user in range(AT_ONCE_MAX)
        ]
        waiting = asyncio.create_task(join(batches, FIRST, stream_of([REST])))
        await asyncio.sleep(large_batches.ARRIVAL_SECONDS_MAX - 1)
        assert not waiting.done()
        assert await waiting == SMALL
        errors = await asyncio.gather(*silent, return_exceptions=True)
        assert all(isinstance(error, RequestTimedOutError) for error in errors)

    run_virtual(main)


@pytest.mark.buffers("batches in pieces")
def test_one_user_cannot_take_all_turns_to_join_a_batch() -> None:
    async def main(_: VirtualLoop) -> None:
        batches = LargeBatches()
        silent = [asyncio.create_task(join(batches, FIRST, stream_of([], ends=False), "ann")) for _ in range(9)]
        await asyncio.sleep(1)
        assert await asyncio.wait_for(join(batches, FIRST, stream_of([REST]), "bob"), 1) == SMALL
        await asyncio.gather(*silent, return_exceptions=True)

    run_virtual(main)


@pytest.mark.buffers("large_responses")
def test_the_large_responses_of_one_user_leave_room_for_another() -> None:
    large = LargeResponses(FakeClock())
    while large.free_for("ann") >= 2 * len(LARGE):
        large.hold(object(), 2 * len(LARGE), lambda: None, "ann")
    assert large.free_for("bob") >= 4 * len(LARGE)


class UnreadCall(Call):
    def __init__(self, peer: str) -> None:
        super().__init__(peer)
        self.callbacks: list[Callable[[object], None]] = []

    def add_done_callback(self, callback: Any) -> None:
        self.callbacks.append(callback)


@pytest.mark.job("slow")
def test_a_large_batch_is_read_only_when_there_is_memory_for_it() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), max_message_bytes="50000000", retention_ms="-1", retention_bytes="-1")
        written_ms = cluster.now_ms
        records = strange_batches.record(0, value=LARGE) + strange_batches.record(1, time=1)
        await send(cluster, bytearray(strange_batches.batch(records, 2, now_ms=written_ms - 1, newest=1)))
        await produce(cluster, 1, b"small")
        service, large = service_of(cluster), manager(cluster, 1).large_responses
        expelled = service.memory.expelled
        large.budget.limit = 2 * len(LARGE)

        async def fetched_bytes(call: Any, offset: int = 0, wait_ms: int = 0) -> int:
            request = FetchRequest(max_wait_ms=wait_ms, min_bytes=1, max_bytes=1000)
            request.partitions.add(topic="t", current_leader_epoch=-1, last_fetched_epoch=-1, fetch_offset=offset)
            [result] = (await service.Fetch(request, call)).partitions
            assert not result.error_code
            return len(result.records)

        slow = UnreadCall("ipv4:127.0.0.1:1")
        assert await fetched_bytes(slow) > len(LARGE)
        assert await fetched_bytes(Call()) == 0
        assert await fetched_bytes(Call(), offset=2) > 0
        assert not expelled
        assert await fetched_bytes(Call(), wait_ms=UNREAD_MS_MAX + 1000) == 0
        assert list(expelled) == [slow.peer()] and not large.waiting

        waiting = asyncio.ensure_future(fetched_bytes(Call(), wait_ms=60_000))
        await cluster.until(lambda: large.waiting)
        for callback in slow.callbacks:
            callback(None)
        assert await asyncio.wait_for(waiting, 1) > len(LARGE)
        found = await manager(cluster, 1).list_offset(TopicPartition("t", 0), written_ms, None)
        assert found.offset == 1

    simulated(test)


@pytest.mark.parametrize(("piece_bytes", "arrives"), [(1024 * 1024, True), (1024, False)])
def test_a_slow_batch_keeps_its_turn_unless_it_only_trickles(piece_bytes: int, arrives: bool) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        for _ in range(5):
            await asyncio.sleep(large_batches.ARRIVAL_SECONDS_MAX - 1)
            yield bytes(piece_bytes)

    async def main(_: VirtualLoop) -> None:
        [outcome] = await asyncio.gather(large_batches.joined(b"", pieces()), return_exceptions=True)
        assert isinstance(outcome, bytes if arrives else RequestTimedOutError)

    run_virtual(main)
