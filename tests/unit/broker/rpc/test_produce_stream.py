"""The pipelined produce stream: batches are appended in order and answered when ready, within a limit, with every
failure reported.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from types import SimpleNamespace
from typing import Any
from weakref import ref

import pytest
from harness.grpc_service import NOBODY, Call, grpc_service
from harness.record_batches import record_batch
from harness.three_replicas import manager, simulated, topic
from klamm.broker.replication import slow_appends
from klamm.broker.replication.batches import batch_preparation
from klamm.broker.rpc.produce_stream import ProduceStream
from klamm.broker.rpc.service import BrokerService
from klamm.proto import broker_pb2
from klamm.proto.errors import ErrorCode
from simulator.worlds.replicas import ReplicaWorld


class Desk:
    """Stands in for the replica manager: it records appends, and answers when the test says so."""

    def __init__(self) -> None:
        self.started: list[int] = []
        self.futures: dict[int, asyncio.Future[Sequence[object]]] = {}

    def start(self, request: broker_pb2.ProduceRequest) -> Awaitable[Sequence[object]]:
        self.started.append(request.request_id)
        future = asyncio.get_running_loop().create_future()
        self.futures[request.request_id] = future
        return future

    def stream(self, in_flight_max: int = 10) -> ProduceStream:
        return ProduceStream(
            check=lambda request: (ErrorCode.INVALID_REQUIRED_ACKS, "no") if request.acks > 1 else None,
            admit=lambda _: None,
            join=NOBODY,
            start=self.start,  # type: ignore[arg-type]
            response=lambda request, _: broker_pb2.ProduceResponse(request_id=request.request_id),
            in_flight_max=in_flight_max,
        )


async def requests(*ids: int, acks: int = 1) -> AsyncIterator[broker_pb2.ProduceRequest]:
    for number in ids:
        yield broker_pb2.ProduceRequest(request_id=number, acks=acks)


async def never_ending(*ids: int) -> AsyncIterator[broker_pb2.ProduceRequest]:
    async for request in requests(*ids):
        yield request
    await asyncio.Event().wait()


async def turns(count: int = 20) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


async def test_requests_start_in_order_and_answers_go_out_when_ready() -> None:
    desk = Desk()
    stream = desk.stream()
    await stream.read(requests(1, 2, 3))
    assert desk.started == [1, 2, 3]
    for number in (2, 3, 1):
        desk.futures[number].set_result([])
        await turns(2)
    assert [response.request_id async for response in stream.responses()] == [2, 3, 1]
    assert stream.error is None


async def test_a_stream_that_is_ending_answers_what_was_read_first() -> None:
    desk = Desk()
    stream = desk.stream()
    reader = asyncio.create_task(stream.read(never_ending(1, 2)))
    await turns()
    assert desk.started == [1, 2]
    stream.end()
    for number in (1, 2):
        desk.futures[number].set_result([])
    assert [response.request_id async for response in stream.responses()] == [1, 2]
    assert stream.error is None
    reader.cancel()


async def test_an_idle_stream_ends_when_it_is_to() -> None:
    stream = Desk().stream()
    reader = asyncio.create_task(stream.read(never_ending()))
    await turns()
    stream.end()
    assert [response async for response in stream.responses()] == []
    reader.cancel()


async def test_a_client_that_does_not_read_its_answers_is_not_read_on() -> None:
    desk = Desk()
    stream = desk.stream(in_flight_max=2)
    reader = asyncio.create_task(stream.read(requests(1, 2, 3, 4)))
    await turns()
    assert desk.started == [1, 2]
    desk.futures[1].set_result([])
    await turns()
    assert desk.started == [1, 2], "an answer that was not taken still holds its place"
    responses = stream.responses()
    assert (await anext(responses)).request_id == 1
    desk.futures[2].set_result([])
    assert (await anext(responses)).request_id == 2
    await turns()
    assert desk.started == [1, 2, 3]
    reader.cancel()
    stream.close()


async def test_a_request_that_makes_no_sense_ends_the_stream_after_the_answers_before_it() -> None:
    desk = Desk()
    stream = desk.stream()

    async def mixed() -> AsyncIterator[broker_pb2.ProduceRequest]:
        yield broker_pb2.ProduceRequest(request_id=1, acks=-1)
        yield broker_pb2.ProduceRequest(request_id=2, acks=7)
        yield broker_pb2.ProduceRequest(request_id=3, acks=-1)

    await stream.read(mixed())
    desk.futures[1].set_result([])
    assert [response.request_id async for response in stream.responses()] == [1]
    assert stream.error == (ErrorCode.INVALID_REQUIRED_ACKS, "no")
    assert desk.started == [1]


async def test_a_failure_inside_ends_the_stream_with_an_error() -> None:
    desk = Desk()
    stream = desk.stream()
    await stream.read(requests(1))
    desk.futures[1].set_exception(RuntimeError("bug"))
    assert [response async for response in stream.responses()] == []
    assert stream.error is not None
    assert stream.error[0] is ErrorCode.UNKNOWN_SERVER_ERROR


class Request:
    """Stands in for a Protobuf message, which has no weak references."""

    request_id = acks = 1
    is_incomplete = False
    announced_bytes = 0
    partitions = (broker_pb2.PartitionProduceRequest(topic="t", partition=3, records=b"x" * 1000),)


async def test_the_records_are_let_go_once_they_are_appended() -> None:
    """Records keep the whole message in memory, because a message owns the memory of its fields."""

    desk = Desk()
    stream = desk.stream()
    request = Request()
    appended = ref(request)
    waiting = [request]
    del request

    async def one() -> AsyncIterator[Any]:
        yield waiting.pop()

    await stream.read(one())
    assert appended() is None
    desk.futures[1].set_result([])
    assert [response.request_id async for response in stream.responses()] == [1]


# --- batches that wait to be prepared -----------------------------------------------------------------------

BATCH_BYTES = 100_000
UNPREPARED_BYTES_MAX = 250_000


@pytest.fixture
def _little_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    async def in_thread[T](work: Callable[[], T]) -> T:
        await asyncio.sleep(0.05)
        return work()

    monkeypatch.setattr(batch_preparation, "in_thread", in_thread)
    monkeypatch.setattr(slow_appends, "UNPREPARED_BYTES_MAX", UNPREPARED_BYTES_MAX)


def large_request(number: int, topic: str, cluster: ReplicaWorld) -> broker_pb2.ProduceRequest:
    records = bytes(record_batch([b"x" * BATCH_BYTES], timestamps=cluster.now_ms))
    partition = broker_pb2.PartitionProduceRequest(topic=topic, partition=0, current_leader_epoch=-1, records=records)
    return broker_pb2.ProduceRequest(request_id=number, acks=1, timeout_ms=1_000, partitions=[partition])


def service_of(cluster: ReplicaWorld) -> BrokerService:
    commands = SimpleNamespace(image=lambda: cluster.image)
    return grpc_service(commands=commands, replica_manager=manager(cluster, 1))


@pytest.mark.usefixtures("_little_memory")
@pytest.mark.parametrize("topics", [1, 10])
def test_a_stream_is_not_read_on_while_too_much_of_it_waits_to_be_prepared(topics: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        for number in range(topics):
            await topic(cluster, f"t{number}", (1,), compression_type="gzip")
        await topic(cluster, "plain", (1,))
        waiting = manager(cluster, 1).appender._slow_appends
        most = 0

        async def requests() -> AsyncIterator[broker_pb2.ProduceRequest]:
            nonlocal most
            for number in range(10):
                yield large_request(number, f"t{number % topics}", cluster)
                most = max(most, waiting._bytes)

        call: Any = Call()
        service = service_of(cluster)
        responses = service.ProduceStream(requests(), call)
        first = await anext(responses)
        # A batch without preparation does not wait for the others.
        quick = [each async for each in service.ProduceStream(_only(large_request(99, "plain", cluster)), call)]
        assert [each.partitions[0].error_code for each in quick] == [0]
        assert waiting._bytes > UNPREPARED_BYTES_MAX - BATCH_BYTES
        results = [first, *[response async for response in responses]]
        assert [result.request_id for result in results] == [*range(10)]
        assert not any(result.partitions[0].error_code for result in results)
        assert UNPREPARED_BYTES_MAX <= most < UNPREPARED_BYTES_MAX + 2 * BATCH_BYTES

    simulated(test)


async def _only(request: broker_pb2.ProduceRequest) -> AsyncIterator[broker_pb2.ProduceRequest]:
    yield request


@pytest.mark.usefixtures("_little_memory")
def test_a_call_of_its_own_waits_for_memory_likewise() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, "t", (1,), compression_type="gzip")
        waiting = manager(cluster, 1).appender._slow_appends
        call: Any = Call()
        service = service_of(cluster)
        calls = [asyncio.ensure_future(service.Produce(large_request(n, "t", cluster), call)) for n in range(10)]
        most = 0
        while not all(call.done() for call in calls):
            most = max(most, waiting._bytes)
            await asyncio.sleep(0.01)
        assert [(await call).partitions[0].base_offset for call in calls] == [*range(10)]
        assert UNPREPARED_BYTES_MAX <= most < UNPREPARED_BYTES_MAX + 2 * BATCH_BYTES

    simulated(test)


@pytest.mark.buffers("grpc_unprepared_batches")
@pytest.mark.usefixtures("_little_memory")
def test_a_user_does_not_wait_behind_the_unprepared_batches_of_another() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, "t", (1,), compression_type="gzip")
        await topic(cluster, "plain", (1,))
        service = service_of(cluster)
        greedy: Any = Call()
        other: Any = Call("ipv4:127.0.0.2:5000")
        calls = [asyncio.ensure_future(service.Produce(large_request(n, "t", cluster), greedy)) for n in range(10)]
        await asyncio.sleep(0.01)
        assert not (await service.Produce(large_request(99, "plain", cluster), other)).partitions[0].error_code
        assert not any(call.done() for call in calls)
        await asyncio.gather(*calls)
        assert not service.memory.unprepared.total

    simulated(test)


@pytest.mark.usefixtures("_little_memory")
def test_a_wait_for_memory_ends_when_the_broker_stops_or_the_client_leaves() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, "t", (1,), compression_type="gzip")
        replicas = manager(cluster, 1)
        call: Any = Call()
        service = service_of(cluster)

        async def produce() -> list[broker_pb2.ProduceResponse]:
            async def requests() -> AsyncIterator[broker_pb2.ProduceRequest]:
                for number in range(10):
                    yield large_request(number, "t", cluster)

            return [response async for response in service.ProduceStream(requests(), call)]

        clients = [asyncio.ensure_future(produce()) for _ in range(2)]
        await cluster.until(lambda: replicas.appender._slow_appends.full)
        clients[0].cancel()
        await asyncio.wait([clients[0]])
        await replicas.shutdown()
        responses = await clients[1]
        assert [result.request_id for result in responses] == [*range(10)]
        assert responses[-1].partitions[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert {task.get_name() for task in asyncio.all_tasks()}.isdisjoint({"produce-stream-reader"})

    simulated(test)
