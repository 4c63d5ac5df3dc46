"""Small batches wait while their broker has not answered, and everything else leaves at once."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from harness.fake_broker import FakeBroker, FakeCluster
from harness.fake_controllers import until
from harness.sdk_producer import HOUR_MS, run
from klamm.client import AsyncDeliveryFuture, AsyncProducer
from klamm.client.produce import produce_stream, rounds
from klamm.proto.broker_pb2 import ProduceRequest, ProduceResponse

STUCK = 0
FULL = b"x" * 16_384


@pytest.fixture
def no_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(produce_stream, "GATHER_MS_MAX", HOUR_MS)


@pytest.fixture
def stuck_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    """Brokers never answer a request for the partition `STUCK`, but they answer the requests after it."""
    serve = FakeBroker.ProduceStream

    async def serve_others(
        broker: FakeBroker, requests: AsyncIterator[ProduceRequest], context: Any
    ) -> AsyncIterator[ProduceResponse]:
        async for response in serve(broker, requests, context):
            if all(result.partition != STUCK for result in response.partitions):
                yield response

    monkeypatch.setattr(FakeBroker, "ProduceStream", serve_others)


def batches_per_request(cluster: FakeCluster) -> list[int]:
    return [len(request.partitions) for request in cluster.requests if isinstance(request, ProduceRequest)]


async def get_stuck(cluster: FakeCluster, producer: AsyncProducer) -> None:
    await producer.send("orders", b"stuck", partition=STUCK)
    await until(lambda: cluster.partition("orders", STUCK).end_offset > 0)


@pytest.mark.usefixtures("no_limit")
def test_small_batches_share_the_request_that_follows_a_response() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"alone", partition=0)
        slow = cluster.brokers[0]
        slow.pause()
        futures = [await producer.send("orders", b"unanswered", partition=0)]
        await until(lambda: slow.waiting > 0)
        for partition in (0, 2, 0, 2):
            futures.append(await producer.send("orders", b"gathered", partition=partition))
            await producer.send_and_wait("orders", b"for the other broker", partition=1)
        cluster.requests.clear()
        slow.resume()
        assert [(await future).offset for future in futures] == [1, 2, 0, 3, 1]
        assert batches_per_request(cluster) == [1, 2]

    run(body, brokers=2, partitions=3)


@pytest.mark.usefixtures("no_limit")
def test_tasks_that_get_their_results_together_send_together() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        async def handle(partition: int) -> None:
            for _ in range(5):
                await producer.send_and_wait("orders", b"x", partition=partition)

        await producer.partitions_for("orders")
        await asyncio.gather(*map(handle, range(4)))
        assert batches_per_request(cluster) == [4] * 5

    run(body, brokers=1, partitions=4)


@pytest.mark.usefixtures("no_limit", "stuck_partition")
def test_a_full_batch_leaves_at_once_with_the_small_ones_and_only_the_latest_request_counts() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await get_stuck(cluster, producer)
        small = await producer.send("orders", b"small", partition=1)
        await producer.send_and_wait("orders", FULL, partition=2)
        assert small.succeeded()
        await producer.send_and_wait("orders", b"small", partition=1)
        await producer.close(timeout=0)

    run(body, brokers=1, partitions=3)


@pytest.mark.usefixtures("no_limit", "stuck_partition")
def test_flush_sends_at_once() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await get_stuck(cluster, producer)
        small = await producer.send("orders", b"small", partition=1)
        flush = asyncio.create_task(producer.flush())
        await small
        await producer.close(timeout=0)
        await flush

    run(body, brokers=1, partitions=2)


@pytest.mark.usefixtures("no_limit", "stuck_partition")
def test_acks_0_waits_for_no_response() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await get_stuck(cluster, producer)
        await producer.send_and_wait("orders", b"small", partition=1)
        await producer.close(timeout=0)

    run(body, brokers=1, partitions=2, acks=0)


@pytest.mark.usefixtures("stuck_partition")
def test_the_wait_ends_without_a_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.client.produce.sender._TICK_S", HOUR_MS / 1000)  # only the wait's own timer is left

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"connects", partition=1)
        await producer.send("orders", b"stuck", partition=STUCK)
        await asyncio.sleep(0)
        await producer.send_and_wait("orders", b"small", partition=1)
        await producer.close(timeout=0)

    run(body, brokers=1, partitions=2)


def test_flush_returns_after_the_callbacks_of_all_records_in_a_response() -> None:
    async def body(_: FakeCluster, producer: AsyncProducer) -> None:
        reported: list[AsyncDeliveryFuture] = []
        for partition in range(3):
            future = await producer.send("orders", b"x", partition=partition)
            future.add_done_callback(reported.append)
        await producer.flush()
        assert len(reported) == 3

    run(body, brokers=1, partitions=3)


@pytest.fixture
def endless_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, "PATIENCE_FACTOR", HOUR_MS)
    monkeypatch.setattr(rounds, "ROUND_MS_MAX", HOUR_MS)


async def begin_round(cluster: FakeCluster, producer: AsyncProducer) -> AsyncDeliveryFuture:
    """Leaves the first broker with an unanswered request, and returns a record for the second that follows a result."""
    slow = cluster.brokers[0]
    slow.pause()
    await producer.send("orders", b"unanswered", partition=0)
    await until(lambda: slow.waiting > 0)
    await producer.send_and_wait("orders", b"answered", partition=1)
    return await producer.send("orders", b"next", partition=1)


@pytest.mark.usefixtures("endless_rounds")
def test_tasks_stay_in_step_across_brokers() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        async def handle(first: int) -> None:
            for step in range(5):
                await producer.send_and_wait("orders", b"x", partition=(first + step * (1 + first % 2 * 4)) % 6)

        await producer.partitions_for("orders")
        await asyncio.gather(*map(handle, range(6)))
        assert len(batches_per_request(cluster)) == 3 * 5

    run(body, brokers=3, partitions=6)


@pytest.mark.usefixtures("endless_rounds")
@pytest.mark.parametrize("partition", [1, 4])
@pytest.mark.parametrize("is_same_task", [False, True])
def test_a_record_that_follows_no_result_ends_the_wait_for_the_round(partition: int, is_same_task: bool) -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        waiting = await begin_round(cluster, producer)
        await producer.send("orders", FULL, partition=2)  # a request for the third broker shows that the sender has run
        await until(lambda: cluster.partition("orders", 2).end_offset > 0)
        assert cluster.partition("orders", 1).values() == [b"answered"]
        sending = producer.send_and_wait("orders", b"at random", partition=partition)
        await (sending if is_same_task else asyncio.create_task(sending))
        await waiting
        cluster.brokers[0].resume()

    run(body, brokers=3, partitions=6)


@pytest.mark.usefixtures("endless_rounds")
def test_flush_does_not_wait_for_the_round() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        waiting = await begin_round(cluster, producer)
        flush = asyncio.create_task(producer.flush())
        await waiting
        cluster.brokers[0].resume()
        await flush

    run(body, brokers=2, partitions=2)


def test_a_round_ends_without_the_response_of_a_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.client.produce.sender._TICK_S", HOUR_MS / 1000)  # only the round's own timer is left

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        assert (await (await begin_round(cluster, producer))).offset == 1
        cluster.brokers[0].resume()

    run(body, brokers=2, partitions=2)


@pytest.mark.usefixtures("endless_rounds")
def test_a_round_does_not_wait_for_a_broker_that_was_slow() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"slow", partition=0)
        [stream] = producer._started()._sender._streams.values()
        stream.last_response_took_ms = 2 * HOUR_MS
        assert (await (await begin_round(cluster, producer))).offset == 1
        cluster.brokers[0].resume()

    run(body, brokers=2, partitions=2)


@pytest.mark.usefixtures("endless_rounds")
def test_a_round_does_not_wait_for_requests_that_were_sent_after_it_began() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"connects", partition=2)
        waiting = await begin_round(cluster, producer)
        await asyncio.sleep(0.002)  # the clock counts whole milliseconds
        busy = cluster.brokers[2]
        busy.pause()
        await producer.send("orders", b"later", partition=2)
        await until(lambda: busy.waiting > 0)
        cluster.brokers[0].resume()
        try:
            await until(waiting.succeeded)
        finally:
            busy.resume()

    run(body, brokers=3, partitions=3)
